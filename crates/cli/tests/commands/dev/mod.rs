//! Tests of `quorate dev` through the real binary.
#![allow(unreachable_pub)]

mod commands;
mod errors;
mod lifecycle;
mod process;
mod screen;
