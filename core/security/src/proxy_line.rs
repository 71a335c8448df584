//! The header of the PROXY protocol, version 1: `PROXY TCP4 203.0.113.7 10.0.0.1 12345 1883\r\n`.

use std::net::{IpAddr, SocketAddr};

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("its line is not `PROXY TCP4|TCP6 SOURCE DESTINATION PORT PORT` with CRLF")]
pub struct InvalidLine;

/// The client's address. `None` for `PROXY UNKNOWN`, as in a health check.
pub fn parse(line: &[u8]) -> Result<Option<SocketAddr>, InvalidLine> {
    let line = str::from_utf8(line).ok().and_then(|line| line.strip_suffix("\r\n"));
    let words: Vec<&str> = line.ok_or(InvalidLine)?.split(' ').collect();
    match words[..] {
        ["PROXY", "UNKNOWN", ..] => Ok(None),
        ["PROXY", family, source, destination, source_port, destination_port] => {
            address(family, destination, destination_port).ok_or(InvalidLine)?;
            address(family, source, source_port).map(Some).ok_or(InvalidLine)
        }
        _ => Err(InvalidLine),
    }
}

fn address(family: &str, ip: &str, port: &str) -> Option<SocketAddr> {
    let ip = match family {
        "TCP4" => IpAddr::V4(ip.parse().ok()?),
        "TCP6" => IpAddr::V6(ip.parse().ok()?),
        _ => return None,
    };
    let number = port.parse::<u16>().ok().filter(|number| number.to_string() == port)?;
    Some(SocketAddr::new(ip, number))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    #[test]
    fn deviations_from_the_format_are_rejected() {
        let good = "PROXY TCP4 192.0.2.1 192.0.2.2 77 88\r\n";
        assert!(parse(good.as_bytes()).is_ok());
        for (from, to) in [
            ("TCP4", "TCP6"),
            ("TCP4", "UDP4"),
            ("77", "+77"),
            ("88", "65536"),
            (" 88", ""),
            ("\r", ""),
        ] {
            assert_eq!(
                parse(good.replace(from, to).as_bytes()),
                Err(InvalidLine),
                "{from} as {to}"
            );
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(107), ..ProptestConfig::default() })]

        #[test]
        fn every_address_is_read_and_no_tail_panics(ip: IpAddr, port: u16, tail: Vec<u8>) {
            let family = if ip.is_ipv4() { "TCP4" } else { "TCP6" };
            let line = format!("PROXY {family} {ip} {ip} {port} 1883\r\n");
            prop_assert_eq!(parse(line.as_bytes()), Ok(Some(SocketAddr::new(ip, port))));
            let _ = parse(&[b"PROXY ", &tail[..], b"\r\n"].concat());
        }
    }
}
