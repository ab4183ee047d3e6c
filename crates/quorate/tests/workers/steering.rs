//! A replica that lets the scenarios of tests/workers set an item's value and read its report.

#[allow(dead_code, clippy::unwrap_used)]
#[path = "../embedding/echo.rs"]
mod echo;

use quorate::Call;
use tonic::{Response, Status};

/// A request is `set POOL KEY VALUE`, or `report POOL KEY`, which returns `TOKEN DATA` or `unknown`. `await POOL KEY DATA`
/// sets the value `awaited`, waits for a report of that data, and returns its token.
async fn handle(call: Call, request: String) -> Result<Response<String>, Status> {
    match request.split(' ').collect::<Vec<_>>()[..] {
        ["set", pool, key, value] => {
            call.transact(|tx| {
                tx.set_item_value(pool, key, value.as_bytes());
                Ok(String::new())
            })
            .await
        }
        ["report", pool, key] => {
            let report = call.leader().reports(pool, key)?.remove(key).flatten();
            Ok(Response::new(match report {
                Some(report) => format!("{} {}", report.token, String::from_utf8_lossy(&report.data)),
                None => "unknown".to_owned(),
            }))
        }
        ["await", pool, key, data] => {
            let mut watch = call.leader().watch_reports(pool, key);
            let set = call.leader().transact(|tx| {
                tx.set_item_value(pool, key, b"awaited");
                Ok(())
            });
            set.await?;
            loop {
                if let Some(Some(report)) = watch.next().await?.get(key)
                    && report.data == data
                {
                    return Ok(Response::new(report.token.to_string()));
                }
            }
        }
        _ => Err(Status::invalid_argument(request.clone())),
    }
}

fn main() {
    quorate::Program::main(|builder| builder.leader_service(echo::service(handle)))
}
