//! URLs, exceptions and answers as people and proxies write them.

use proptest::prelude::*;

use super::*;

#[test]
fn urls_are_read_as_people_write_them() {
    let read = |text| ProxyUrl::parse(text).map(|url| url.to_string());
    assert_eq!(read("http://Proxy.example:3128/"), Ok("proxy.example:3128".into()));
    assert_eq!(read(" proxy:8080\r"), Ok("proxy:8080".into()));
    assert_eq!(read("HTTP://10.0.0.1"), Ok("10.0.0.1:80".into()));
    assert_eq!(read("http://[fd00::1]:3128"), Ok("[fd00::1]:3128".into()));
    assert_eq!(read("http://[fd00::1]"), Ok("[fd00::1]:80".into()));
    assert_eq!(read("socks5://proxy:1080"), Err(UrlError::Scheme));
    assert_eq!(read("https://proxy:443"), Err(UrlError::Scheme));
    assert_eq!(read("http://wpad/proxy.pac"), Err(UrlError::Path));
    assert_eq!(read("http://proxy:0"), Err(UrlError::Port));
    assert_eq!(read("http://"), Err(UrlError::Host));
    assert_eq!(read("http://ann:secret@proxy:3128"), Err(UrlError::Login));
}

#[test]
fn a_login_in_a_url_may_be_escaped_or_not() {
    let login = |text| ProxyUrl::parse_with_login(text).expect("a URL").1;
    let expected = Some(Login(r"CORP\ann".into(), "p@ss:w/#%".into()));
    assert_eq!(login("http://CORP%5Cann:p%40ss%3aw%2F%23%25@proxy:3128"), expected);
    assert_eq!(login(r"http://CORP\ann:p@ss:w/#%@proxy:3128/"), expected);
    assert_eq!(format!("{expected:?}"), r#"Some(Login("CORP\\ann"))"#);
}

#[test]
fn no_proxy_has_domains_addresses_and_networks() {
    let check = |list: &str, host: &str, expected: bool| {
        let bypass: Vec<_> = Bypass::entries(list).map(|one| Bypass::parse(one).unwrap()).collect();
        assert_eq!(is_direct(&bypass, host, 443), expected, "{list} {host}");
    };
    for list in ["example.org", ".example.org", "*.example.org", "a, EXAMPLE.org.,"] {
        check(list, "example.org", true);
        check(list, "db.Example.org.", true);
        check(list, "badexample.org", false);
        check(list, "example.org.evil", false);
    }
    check("10.0.0.0/8", "10.1.2.3", true);
    check("10.0.0.0/8", "::ffff:10.1.2.3", true);
    check("10.0.0.0/8", "11.1.2.3", false);
    check("2.3", "10.1.2.3", false);
    check("fd00::/8", "[fd00::7]", true);
    check("[fd00::7]:443", "fd00::7", true);
    check("example.org:443", "example.org", true);
    check("example.org:8443", "example.org", false);
    check("*", "anything", true);
    for host in ["localhost", "127.0.0.9", "[::1]"] {
        check("", host, true);
    }
    check("", "localhost.example", false);
    for bad in ["10.*", "http://a", "10.0.0.0/33", "<local>", ".", "a:b"] {
        assert_eq!(Bypass::parse(bad), None, "{bad}");
    }
}

#[test]
fn the_request_has_the_login_of_rfc_7617() {
    let login = Login("Aladdin".into(), "open sesame".into());
    let expected = "CONNECT [fd00::7]:443 HTTP/1.1\r\nHost: [fd00::7]:443\r\nUser-Agent: outpost\r\n\
                    Proxy-Authorization: Basic QWxhZGRpbjpvcGVuIHNlc2FtZQ==\r\n\r\n";
    assert_eq!(connect_request("fd00::7", 443, Some(&login)).as_deref(), Some(expected));
    assert_eq!(connect_request("a\r\nX: y", 443, None), None);
}

#[test]
fn any_2xx_opens_the_tunnel_and_leaves_the_next_bytes() {
    for head in [
        "HTTP/1.0 200 Connection established\r\nProxy-agent: tinyproxy\r\n\r\n",
        "HTTP/1.1 204\n\n",
        "HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\n",
    ] {
        assert_eq!(answer(format!("{head}hello").as_bytes(), false), Ok(Some(head.len())));
    }
}

#[test]
fn a_refusal_names_its_cause() {
    let refusal = |head: &str, has_login| answer(head.as_bytes(), has_login).unwrap_err();
    let demands =
        |offers: &str| format!("HTTP/1.1 407 Who\r\nproxy-authenticate: {offers}\r\n\r\n");
    let basic = demands("NTLM, Basic realm=\"a, b\", charset=\"UTF-8\"");
    assert_eq!(refusal(&basic, false), Refusal::NeedsLogin("407 Who".into()));
    assert_eq!(refusal(&basic, true), Refusal::WrongLogin("407 Who".into()));
    let windows = demands("Negotiate\r\nProxy-Authenticate: NTLM");
    assert_eq!(refusal(&windows, true), Refusal::OtherScheme("Negotiate or NTLM".into()));
    assert_eq!(refusal("HTTP/1.0 401 No\r\n\r\n", true), Refusal::WrongLogin("401 No".into()));
    assert_eq!(refusal("HTTP/1.1 403 \x1bNo\r\n\r\n", true), Refusal::Forbidden("403 No".into()));
    assert_eq!(refusal("HTTP/1.1 302 Found\r\n\r\n", true), Refusal::Other("302 Found".into()));
    assert_eq!(refusal("SSH-2.0", true), Refusal::NotHttp);
    let endless = format!("HTTP/1.1 200 OK\r\n{}", "a: b\r\n".repeat(PROXY_ANSWER_BYTES_MAX));
    assert_eq!(refusal(&endless, true), Refusal::TooLong);
}

proptest! {
    #[test]
    fn no_text_adds_a_line_to_the_request(host in "[a-c:\\[\\]\r\n .]{0,12}", user: String, password: String) {
        if let Some(request) = connect_request(&host, 443, Some(&Login(user, password))) {
            prop_assert_eq!(request.matches('\n').count(), 5);
        }
    }

    #[test]
    fn only_a_2xx_opens_a_tunnel(code in 300..1_000_u16, rest: Vec<u8>) {
        let bytes = [format!("HTTP/1.1 {code} ").as_bytes(), &rest, b"\r\n\r\n"].concat();
        prop_assert!(answer(&bytes, true).is_err());
    }

    #[test]
    fn an_accepted_url_reads_back(text in "(http://)?[a-c0-9:@%/\\[\\].é]{0,14}") {
        let _ = Bypass::parse(&text);
        if let Ok((url, _)) = ProxyUrl::parse_with_login(&text) {
            prop_assert_eq!(ProxyUrl::parse(&url.to_string()), Ok(url));
        }
    }
}

/// The number of bytes after which the tunnel is open.
fn answer(bytes: &[u8], has_login: bool) -> Result<Option<usize>, Refusal> {
    let mut answer = ConnectAnswer::default();
    for (at, byte) in bytes.iter().enumerate() {
        if answer.push(*byte, has_login)? {
            return Ok(Some(at + 1));
        }
    }
    Ok(None)
}
