//! Tests of `quorate kubernetes`, with real replicas and a mock of the Kubernetes API.

mod api_server;
mod prepare;
mod rebuild;
mod reconcile;
mod replicas;
