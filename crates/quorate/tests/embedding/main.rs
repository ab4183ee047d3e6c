//! Tests the interface with which a program builds its own coordinator. The replicas have their own threads.

#![allow(clippy::unwrap_used)]

mod allocations;
mod budgets;
mod call_marks;
mod callers;
mod cancellation;
mod cluster;
mod command_keys;
mod command_types;
mod commands;
mod contention;
mod echo;
mod explanations;
mod forwarding;
mod health;
mod in_memory;
mod local_cluster;
mod operator;
mod overload;
mod own_process;
mod phases;
mod pool_items;
mod pool_metrics;
mod program;
mod read_tables;
mod report_load;
mod report_streams;
mod reports;
mod restore;
mod resumable_calls;
mod retry_loops;
mod services;
mod steering;
mod table_sizes;
mod tables;
mod targets;
mod tasks;
mod transactions;
mod unknown_fields;
mod upgrade;
mod versions;
mod views;
mod workers;
