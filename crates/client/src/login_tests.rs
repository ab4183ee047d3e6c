use std::fs;
use std::path::PathBuf;

use futures_util::FutureExt;
use tokio::time::advance;

use super::*;
use crate::call::Failure;

/// A cluster with one password, and the file of its client.
struct Site {
    file: PathBuf,
    password: Mutex<&'static str>,
    received: Mutex<Vec<String>>,
}

impl Site {
    fn new(name: &str) -> Self {
        let file = std::env::temp_dir().join(format!("quorate-login-{}-{name}", std::process::id()));
        fs::write(&file, "old").unwrap();
        Self {
            file,
            password: Mutex::new("old"),
            received: Mutex::default(),
        }
    }

    fn client(&self) -> Login {
        Login::new(Credentials::parse("app", Some(&self.file)).unwrap())
    }

    fn change_password(&self) {
        *self.password.lock().unwrap() = "new";
    }

    /// Returns the result, and then the passwords that were sent.
    async fn log_in(&self, login: &Login) -> String {
        let authenticate = |request: AuthenticateRequest| {
            let is_right = request.password == *self.password.lock().unwrap();
            self.received.lock().unwrap().push(request.password);
            let token = is_right.then(|| entropy::random_u64().to_string());
            std::future::ready(token.ok_or_else(|| Status::invalid_argument("wrong"))).boxed()
        };
        let before = login.token();
        let result = match Failure::classify(&login.renew(before.clone(), authenticate).await) {
            Failure::Final(_) => "final",
            _ if login.token() == before => "waits",
            _ => "accepted",
        };
        format!(
            "{result} {:?}",
            std::mem::take(&mut *self.received.lock().unwrap())
        )
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.file);
    }
}

#[tokio::test(start_paused = true)]
async fn the_file_may_change_before_the_cluster() {
    let site = Site::new("before");
    let login = site.client();
    fs::write(&site.file, "new").unwrap();
    assert_eq!(site.log_in(&login).await, r#"accepted ["old"]"#);
    assert_eq!(site.log_in(&login).await, r#"accepted ["new", "old"]"#);
    site.change_password();
    assert_eq!(site.log_in(&login).await, r#"accepted ["new"]"#);
}

#[tokio::test(start_paused = true)]
async fn a_running_client_waits_for_the_file_and_backs_off() {
    let site = Site::new("after");
    let login = site.client();
    site.log_in(&login).await;
    site.change_password();
    let mut logins = 0;
    for _ in 0..600 {
        match &*site.log_in(&login).await {
            r#"waits ["old"]"# => logins += 1,
            other => assert_eq!(other, "waits []"),
        }
        advance(Duration::from_secs(1)).await;
    }
    assert!((20..=46).contains(&logins), "{logins} logins in ten minutes");

    advance(LOGIN_PAUSE_MAX).await;
    fs::remove_file(&site.file).unwrap();
    assert_eq!(site.log_in(&login).await, r#"waits ["old"]"#);
    for (content, want) in [
        ("", "waits []"),
        ("ne", r#"waits ["ne"]"#),
        ("new", r#"accepted ["new"]"#),
    ] {
        fs::write(&site.file, content).unwrap();
        assert_eq!(site.log_in(&login).await, want);
    }
}

#[tokio::test(start_paused = true)]
async fn a_rejection_is_final_at_startup_and_without_a_file() {
    let site = Site::new("final");
    let (starting, fixed) = (site.client(), Login::new(Credentials::new("app", "old")));
    site.log_in(&fixed).await;
    site.change_password();
    for login in [&starting, &fixed] {
        assert_eq!(site.log_in(login).await, r#"final ["old"]"#);
        assert_eq!(site.log_in(login).await, "final []");
    }
}

#[tokio::test(start_paused = true)]
async fn a_built_in_login_takes_a_new_password_before_a_rejection() {
    let site = Site::new("built-in");
    let login = Login::new(Credentials::parse("quorate-worker", Some(&site.file)).unwrap());
    site.log_in(&login).await;
    assert_eq!(login.changed_credentials().await, None);

    fs::write(&site.file, "new").unwrap();
    let changed = login.changed_credentials().await.unwrap();
    site.change_password();
    let token = HeaderValue::from_static("of the new password");
    login.switch_to(changed, token.clone()).await;
    assert_eq!(login.token(), Some(token));
    assert_eq!(login.changed_credentials().await, None);
    assert_eq!(site.log_in(&login).await, r#"accepted ["new"]"#);
}
