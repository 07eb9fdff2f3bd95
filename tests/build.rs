//! Builds nothing. Tests ask for all features of this library, and the Raft library's build script
//! for fewer: programs and their tests would each have a Raft library, and all above it, of their
//! own.

use regex_automata as _;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
}
