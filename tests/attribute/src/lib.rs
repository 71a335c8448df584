//! `#[e2e]`, the attribute of end-to-end tests.
//!
//! Rust's test harness cannot skip a test that has begun. A test finds out that a program is missing deep inside a
//! helper, so the attribute wraps the whole test in `support::missing::excuse`.

use proc_macro::{Delimiter, Group, TokenStream, TokenTree};

/// Marks a test. An async test runs on a multi-threaded runtime, or on one thread with `#[e2e(current_thread)]`.
#[proc_macro_attribute]
pub fn e2e(arguments: TokenStream, function: TokenStream) -> TokenStream {
    let mut head: Vec<TokenTree> = function.into_iter().collect();
    let body = head.pop().expect("a function ends with its body");
    let is_async =
        |token: &TokenTree| matches!(token, TokenTree::Ident(word) if word.to_string() == "async");
    let (inner, run) = match (head.iter().any(is_async), &*arguments.to_string()) {
        (false, _) => ("fn test()", "test".to_owned()),
        (true, "") => ("async fn test()", on_runtime("multi_thread")),
        (true, flavor) => ("async fn test()", on_runtime(flavor)),
    };
    head.retain(|token| !is_async(token));

    let mut wrapped = tokens(inner);
    wrapped.extend([body]);
    wrapped.extend(tokens(&format!("crate::support::missing::excuse({run});")));
    let mut test = tokens("#[test]");
    test.extend(head);
    test.extend([TokenTree::Group(Group::new(Delimiter::Brace, wrapped))]);
    test
}

/// The box gives all tests one type of future. Otherwise the runtime is compiled once for each test, which doubles the code.
fn on_runtime(flavor: &str) -> String {
    format!(
        "|| crate::support::block_on(tokio::runtime::Builder::new_{flavor}(), Box::pin(test()))"
    )
}

fn tokens(code: &str) -> TokenStream {
    code.parse().expect("the code above is Rust")
}
