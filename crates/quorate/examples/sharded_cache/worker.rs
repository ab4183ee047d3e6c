//! A worker of the cache. Each shard is a set of lines, which it writes through to a file that all workers share.

use std::collections::{HashMap, HashSet};
use std::fs::File;
use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use quorate_client::{Client, HandlerError, ItemCopy, Worker};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Mutex, mpsc};

pub(crate) const POOL: &str = "cache";
pub(crate) const LOAD_TIME: Duration = Duration::from_secs(2);

/// Each shard's queue of requests. A queue closes when its handler ends.
type Queues = Arc<Mutex<HashMap<String, mpsc::Sender<(String, TcpStream)>>>>;

async fn run_shard(copy: ItemCopy, directory: PathBuf, queues: Queues) -> Result<(), HandlerError> {
    // Prepare: only read, because another worker may own the shard.
    let path = directory.join(&copy.key);
    let source = File::open(&path)?;
    let mut text = io::read_to_string(&source)?;
    tokio::time::sleep(LOAD_TIME).await;

    let item = copy.ownership().await?;

    // Catch up with the previous owner. A real store must first be fenced with `item.token`, which a file cannot be.
    text += &io::read_to_string(&source)?;
    let mut lines: HashSet<_> = text.lines().map(str::to_owned).collect();
    let mut log = File::options().append(true).open(path)?;
    let (queue, mut requests) = mpsc::channel(16);
    queues.lock().await.insert(item.key.clone(), queue);
    item.ready();

    while let Some((line, mut caller)) = requests.recv().await {
        log.write_all(format!("{line}\n").as_bytes())?;
        lines.insert(line);
        let _ = caller.write_u64(lines.len() as u64).await;
    }
    Ok(())
}

/// Reads `SHARD LINE`. If the shard is not served here, the connection closes, and the caller tries the next owner.
async fn dispatch(mut caller: TcpStream, queues: Queues) -> Option<()> {
    let mut request = String::new();
    caller.read_to_string(&mut request).await.ok()?;
    let (shard, line) = request.split_once(' ')?;
    let queue = queues.lock().await.get(shard)?.clone();
    queue.send((line.to_owned(), caller)).await.ok()
}

/// Works until the standard input closes, and then hands its shards over.
pub(crate) async fn run(seed: &str, name: &str, directory: PathBuf) -> Result<(), HandlerError> {
    let (listener, queues) = (TcpListener::bind("127.0.0.1:0").await?, Queues::default());
    let (address, served) = (listener.local_addr()?.to_string(), Arc::clone(&queues));
    tokio::spawn(async move {
        while let Ok((caller, _)) = listener.accept().await {
            tokio::spawn(dispatch(caller, Arc::clone(&served)));
        }
    });
    let shutdown = async {
        let _ = tokio::task::spawn_blocking(|| io::read_to_string(io::stdin())).await;
        Duration::from_secs(30)
    };
    Worker::pool(&Client::builder([seed]).connect()?, POOL, name)
        .address(address)
        .allow_overlap() // A standby then takes over at once, so a real store must check tokens.
        .run_prepared_until(shutdown, move |copy| {
            run_shard(copy, directory.clone(), Arc::clone(&queues))
        })
        .await?;
    Ok(())
}
