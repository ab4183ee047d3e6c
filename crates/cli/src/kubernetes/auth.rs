//! Creates the root user and enables authentication, through the etcd API.

use std::fs;
use std::sync::Arc;

use quorate_api::etcdserverpb::auth_client::AuthClient;
use quorate_api::etcdserverpb::{
    AuthEnableRequest, AuthUserAddRequest, AuthUserChangePasswordRequest, AuthUserGrantRoleRequest,
    AuthenticateRequest,
};
use quorate_host::{Network, Tcp, channel_endpoint, connect_lazy};
use quorate_tls::ClientTls;
use quorate_types::chain;
use tonic::{Code, Status};

use crate::connect::Connection;
use crate::exit::Failure;
use crate::output::note;

const ROOT: &str = "root";

/// Afterwards authentication is on, and root has the connection's password. If it was on already, nothing is
/// changed.
pub(super) async fn enable(connection: &Connection, address: &str) -> Result<(), Failure> {
    let password = password(connection)?;
    let network: Arc<dyn Network> = match connection.tls()? {
        Some(files) => ClientTls::load(&files)
            .map_err(|error| Failure::Usage(chain(&error)))?
            .network(Arc::new(Tcp)),
        None => Arc::new(Tcp),
    };
    let endpoint =
        channel_endpoint(address, connection.deadline()).map_err(|error| Failure::Failed(chain(&error)))?;
    let mut auth = AuthClient::new(connect_lazy(&endpoint.timeout(connection.deadline()), network));
    let failed =
        |status: Status| Failure::Unavailable(format!("cannot enable authentication: {}", status.message()));

    let login = AuthenticateRequest {
        name: ROOT.to_owned(),
        password: password.clone(),
    };
    match auth.authenticate(login).await {
        Ok(_) => return Ok(()),
        Err(status) if status.message().ends_with("authentication is not enabled") => {}
        Err(status) if status.code() == Code::InvalidArgument => {
            return Err(Failure::Failed(
                "authentication is on, and root has another password; put that one in the Secret".to_owned(),
            ));
        }
        Err(status) => return Err(failed(status)),
    }
    let add = AuthUserAddRequest {
        name: ROOT.to_owned(),
        password: password.clone(),
        ..AuthUserAddRequest::default()
    };
    match auth.user_add(add).await {
        Ok(_) => {}
        Err(status) if status.message().ends_with("user name already exists") => {
            let change = AuthUserChangePasswordRequest {
                name: ROOT.to_owned(),
                password,
                ..AuthUserChangePasswordRequest::default()
            };
            auth.user_change_password(change).await.map_err(failed)?;
        }
        Err(status) => return Err(failed(status)),
    }
    let grant = AuthUserGrantRoleRequest {
        user: ROOT.to_owned(),
        role: ROOT.to_owned(),
    };
    auth.user_grant_role(grant).await.map_err(failed)?;
    auth.auth_enable(AuthEnableRequest {}).await.map_err(failed)?;
    note("created the user root and enabled authentication");
    Ok(())
}

/// Reads the password as the client library does.
pub(super) fn password(connection: &Connection) -> Result<String, Failure> {
    let (Some(ROOT), Some(path)) = (connection.user.as_deref(), &connection.password_file) else {
        return Err(Failure::Usage(
            "--enable-auth needs --user root and --password-file".to_owned(),
        ));
    };
    let text = fs::read_to_string(path)
        .map_err(|error| Failure::Usage(format!("--password-file: {}: {error}", path.display())))?;
    Ok(text
        .trim_start_matches('\u{feff}')
        .trim_end_matches(['\r', '\n'])
        .to_owned())
}
