//! Hints for a command that has looked in the wrong place. They change no exit code.
//!
//! A hint joins the line of an error, or follows a table on standard error. JSON is for scripts, which get none. Nor is
//! there one if the pools cannot be listed, because the command itself has its result already.

use quorate_client::{Client, Error, v1};
use quorate_config::environment::closest_name;

use crate::exit::Failure;
use crate::output::{Format, Output, print_note};

/// For a command that names `pool`. A pool without items, workers or a policy does not exist, which is no error.
pub(crate) async fn hint_at_name<T>(
    client: &Client,
    output: &Output,
    pool: &str,
    result: Result<T, Failure>,
) -> Result<T, Failure> {
    let hint = |pools: Vec<v1::PoolInfo>| {
        let advice = match closest_name(pool, pools.into_iter().map(|known| known.name)) {
            Some(closest) if closest == pool => return None,
            Some(closest) => format!("did you mean {closest:?}?"),
            None => "`quorate pool list` lists the pools".to_owned(),
        };
        Some(format!("there is no pool {pool:?}; {advice}"))
    };
    add_hint(client, output, result, hint).await
}

/// For a command that serves only the vector database. `counterpart` does the same for a pool.
pub(crate) async fn hint_at_pools<T>(
    client: &Client,
    output: &Output,
    counterpart: &str,
    result: Result<T, Failure>,
) -> Result<T, Failure> {
    let hint = |pools: Vec<v1::PoolInfo>| {
        (!pools.is_empty()).then(|| {
            format!(
                "this command covers only the vector database, so for a pool use `quorate pool {counterpart}`"
            )
        })
    };
    add_hint(client, output, result, hint).await
}

async fn add_hint<T>(
    client: &Client,
    output: &Output,
    mut result: Result<T, Failure>,
    hint: impl FnOnce(Vec<v1::PoolInfo>) -> Option<String>,
) -> Result<T, Failure> {
    // A cluster that has not responded would only make the user wait again.
    if output.format == Format::Table
        && matches!(result, Ok(_) | Err(Failure::Failed(_)))
        && let Some(hint) = client.pools().await.ok().and_then(hint)
    {
        match &mut result {
            Err(Failure::Failed(line)) => *line = format!("{line}; {hint}"),
            _ => print_note(&hint),
        }
    }
    result
}

/// Whether a replica of 0.10.0 keeps the cluster from serving a method of pools.
pub(crate) fn is_unsupported(error: &Error) -> bool {
    match error {
        Error::Protocol { message, .. } => message.starts_with("Unimplemented"),
        // That release requires root for a method that it does not know. No method of pools needs root itself.
        Error::Denied { message } => message.contains("root role"),
        _ => error.reason() == Some(v1::Reason::FeatureLevel),
    }
}
