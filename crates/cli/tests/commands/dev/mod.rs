//! Tests of `quorate dev` through the real binary.
#![allow(unreachable_pub)]

mod fleet;
mod lifecycle;
mod screen;
mod verbs;
mod wrong;
