//! Reads of the vector database's tables.

mod catalog;
mod data;
mod index;
mod query;
