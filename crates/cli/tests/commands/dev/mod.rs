//! `quorate dev` through the real binary, driven by lines as a script drives it.
#![allow(unreachable_pub)]

mod fleet;
mod lifecycle;
mod screen;
mod verbs;
mod wrong;
