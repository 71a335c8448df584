//! The recorded bytes of an earlier release, and links on which services take each other for such a release.

use super::Net;

/// The fields of the lines of `earlier.txt` that begin with this word.
pub fn recorded(word: &str) -> impl Iterator<Item = Vec<Vec<u8>>> {
    let lines = include_str!("earlier.txt").lines().filter_map(move |line| line.strip_prefix(word));
    lines.map(|line| line.split_whitespace().map(bytes).collect())
}

pub fn bytes(hex: &str) -> Vec<u8> {
    (0..hex.len() / 2)
        .map(|at| u8::from_str_radix(&hex[2 * at..2 * at + 2], 16).expect("hexadecimal"))
        .collect()
}

/// Links the two nodes of a net, with hellos that announce no later format of items than this one.
pub fn connect_with_format(net: &mut Net, format: u8) {
    net.connect(0, 1);
    for node in 0..2 {
        while net.sync_one(node) {}
        let hello = &mut net.wire.get_mut(&(node, 1 - node)).expect("a hello")[0];
        // The last byte is the sender's slot, and the entry before that one is the receiver's.
        for (from_end, announced) in [(1, 3), (10, 4)] {
            if format < announced {
                let at = hello.len() - from_end;
                hello[at] &= !0b0100_0000;
            }
        }
    }
    net.settle();
}
