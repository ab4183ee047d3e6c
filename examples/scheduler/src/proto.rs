//! The code that is generated from scheduler.proto.

tonic::include_proto!("scheduler");
