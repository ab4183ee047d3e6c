//! Tests the interface with which a program builds its own coordinator. The replicas have their own threads.

#![allow(clippy::unwrap_used)]

mod cluster;
mod echo;
mod services;
mod tables;
mod tasks;
mod views;
