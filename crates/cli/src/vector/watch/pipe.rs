//! Detects that a pipe's reader has closed it, without writing: the kernel reports `EPOLLERR` on the write
//! end.

use std::future::pending;
use std::os::fd::AsFd;

use tokio::io::Interest;
use tokio::net::unix::pipe::Sender;

/// Returns when the read end of the pipe `output` is closed. For a file or a terminal, it never returns.
pub(super) async fn closed_by_reader(output: impl AsFd) {
    // The unchecked conversion leaves the pipe in blocking mode, which matters because other processes may
    // share it. Nothing is written through this handle. If epoll rejects the descriptor, it is not a pipe.
    let duplicate = output.as_fd().try_clone_to_owned();
    let Ok(pipe) = duplicate.and_then(Sender::from_owned_fd_unchecked) else {
        return pending().await;
    };
    loop {
        match pipe.ready(Interest::ERROR).await {
            Ok(ready) if ready.is_error() => return,
            Ok(_) => tokio::task::yield_now().await,
            Err(_) => return pending().await,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::time::Duration;

    use tokio::time::timeout;

    use super::*;

    #[tokio::test]
    async fn closed_pipe_is_detected_without_writing() {
        let (reader, writer) = std::io::pipe().unwrap();
        let gone = tokio::spawn(closed_by_reader(writer));
        tokio::task::yield_now().await;
        assert!(!gone.is_finished());
        drop(reader);
        timeout(Duration::from_secs(60), gone).await.unwrap().unwrap();
    }

    #[tokio::test]
    async fn a_full_pipe_and_a_file_have_not_lost_their_reader() {
        use std::io::Write;
        let (reader, mut writer) = std::io::pipe().unwrap();
        writer.write_all(&[0; 4096]).unwrap();
        let file: File = tempfile::tempfile().unwrap();
        tokio::select! {
            biased;
            () = closed_by_reader(writer) => panic!("the reader is still there"),
            () = closed_by_reader(file) => panic!("a file has no reader"),
            () = tokio::time::sleep(Duration::from_millis(50)) => {}
        }
        drop(reader);
    }
}
