//! Tests the interface with which a program builds its own coordinator. The replicas have their own threads.

#![allow(clippy::unwrap_used)]

mod budgets;
mod callers;
mod cancellation;
mod cluster;
mod contention;
mod echo;
mod health;
mod operator;
mod overload;
mod restore;
mod services;
mod tables;
mod tasks;
mod transactions;
mod upgrade;
mod versions;
mod views;
mod workers;
