//! `#[e2e]`, the attribute of end-to-end tests.
//!
//! Rust's test harness cannot skip a test that has begun. A test finds out that a program is missing deep inside a
//! helper, so the attribute wraps the whole test in `support::missing::excuse`.

use proc_macro::{Delimiter, Group, TokenStream, TokenTree};

/// Marks a test. An async test runs on a multi-threaded runtime, or with the given arguments of `#[tokio::main]`.
#[proc_macro_attribute]
pub fn e2e(arguments: TokenStream, function: TokenStream) -> TokenStream {
    let mut head: Vec<TokenTree> = function.into_iter().collect();
    let body = head.pop().expect("a function ends with its body");
    let is_async =
        |token: &TokenTree| matches!(token, TokenTree::Ident(word) if word.to_string() == "async");
    let inner = if head.iter().any(is_async) {
        format!("#[tokio::main({arguments})] async fn test()")
    } else {
        "fn test()".to_owned()
    };
    head.retain(|token| !is_async(token));

    let mut wrapped = tokens(&inner);
    wrapped.extend([body]);
    wrapped.extend(tokens("crate::support::missing::excuse(test);"));
    let mut test = tokens("#[test]");
    test.extend(head);
    test.extend([TokenTree::Group(Group::new(Delimiter::Brace, wrapped))]);
    test
}

fn tokens(code: &str) -> TokenStream {
    code.parse().expect("the code above is Rust")
}
