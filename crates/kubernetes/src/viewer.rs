//! Keeps the viewer's login and the clients' CA in the Secret `NAME-viewer`, from which Prometheus reads them.
//!
//! A Helm template can compute neither the CA, nor a password from a secret that it cannot read.

use quorate_tls::{BuiltInLogin, Secrets, client_port_cas};
use serde_json::json;

use crate::api::KubeClient;
use crate::error::Error;
use crate::log::log_line;

/// Writes the Secret at the start, and whenever the cluster's secrets have changed.
#[derive(Default)]
pub(crate) struct ViewerSecret {
    written_from: Option<Secrets>,
}

impl ViewerSecret {
    pub(crate) async fn update(
        &mut self,
        api: &KubeClient,
        statefulset: &str,
        secrets: Option<Secrets>,
    ) -> Result<(), Error> {
        let Some(secrets) = secrets.filter(|secrets| Some(secrets) != self.written_from.as_ref()) else {
            return Ok(());
        };
        let (name, user) = (format!("{statefulset}-viewer"), BuiltInLogin::Viewer.name());
        let patch = json!({"stringData": {
            "username": user,
            "password": secrets.first().password(user),
            "ca.crt": client_port_cas(&secrets).map_err(|error| Error::Failed(error.to_string()))?,
        }});
        // Monitoring must not hold up an update of the pods.
        if !api.patch_secret(&name, patch).await? {
            log_line(&format!(
                "the Secret {name} is missing or may not be changed, so it gets no viewer's login"
            ));
        }
        self.written_from = Some(secrets);
        Ok(())
    }
}
