//! Compiles `c/clock.c` to the library that the lab preloads into each node.

use std::env;
use std::path::Path;

fn main() {
    println!("cargo::rerun-if-changed=c/clock.c");
    if env::var("CARGO_CFG_TARGET_OS").as_deref() != Ok("linux") {
        return;
    }
    let library = Path::new(&env::var_os("OUT_DIR").expect("Cargo sets it")).join("clock.so");
    let mut compiler = cc::Build::new().opt_level(2).get_compiler().to_command();
    // A fortified libc has inline functions with the names that the library defines.
    compiler.args(["-shared", "-fPIC", "-U_FORTIFY_SOURCE", "c/clock.c", "-ldl", "-o"]);
    let status = compiler.arg(library).status().expect("a C compiler is installed");
    assert!(status.success(), "c/clock.c does not compile");
}
