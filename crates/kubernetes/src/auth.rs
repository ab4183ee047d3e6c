//! Creates the root user and enables authentication, through the etcd API.

use quorate_api::etcdserverpb::auth_client::AuthClient;
use quorate_api::etcdserverpb::{
    AuthEnableRequest, AuthStatusRequest, AuthUserAddRequest, AuthUserChangePasswordRequest,
    AuthUserGrantRoleRequest, AuthenticateRequest,
};
use quorate_host::{channel_endpoint, connect_lazy};
use quorate_tls::{BuiltInLogin, Secrets};
use quorate_types::format_error_chain;
use tonic::metadata::MetadataMap;
use tonic::transport::Channel;
use tonic::{Code, Extensions, Request, Status};

use crate::connection::ClientSettings;
use crate::error::Error;
use crate::log::log_line;

const ROOT: &str = "root";

/// Sets root's password to `connection.root_password()` and enables authentication, unless it is already on.
pub(crate) async fn enable(connection: &dyn ClientSettings, address: &str) -> Result<(), Error> {
    let password = connection.root_password()?;
    let network = connection.network()?;
    let endpoint = channel_endpoint(address, connection.timeout())
        .map_err(|error| Error::Failed(format_error_chain(&error)))?;
    let mut auth = AuthClient::new(connect_lazy(&endpoint.timeout(connection.timeout()), network));
    let failed = |status: Status| Error::Retry(format!("cannot enable authentication: {}", status.message()));

    let login = AuthenticateRequest {
        name: ROOT.to_owned(),
        password: password.clone(),
    };
    let headers = match auth.authenticate(login).await {
        Ok(_) => return Ok(()),
        Err(status) if status.message().ends_with("authentication is not enabled") => MetadataMap::new(),
        // A closed replica also rejects root while authentication is off.
        Err(status) if status.code() == Code::InvalidArgument => {
            let headers = operator_headers_if_off(&mut auth, connection.cluster_secrets()?).await;
            headers.map_err(failed)?.ok_or_else(|| {
                Error::Failed(
                    "authentication is on, and root has another password; put that one in the Secret"
                        .to_owned(),
                )
            })?
        }
        Err(status) => return Err(failed(status)),
    };
    let add = AuthUserAddRequest {
        name: ROOT.to_owned(),
        password: password.clone(),
        ..AuthUserAddRequest::default()
    };
    match auth.user_add(request(&headers, add)).await {
        Ok(_) => {}
        Err(status) if status.message().ends_with("user name already exists") => {
            let change = AuthUserChangePasswordRequest {
                name: ROOT.to_owned(),
                password,
                ..AuthUserChangePasswordRequest::default()
            };
            auth.user_change_password(request(&headers, change))
                .await
                .map_err(failed)?;
        }
        Err(status) => return Err(failed(status)),
    }
    let grant = AuthUserGrantRoleRequest {
        user: ROOT.to_owned(),
        role: ROOT.to_owned(),
    };
    auth.user_grant_role(request(&headers, grant))
        .await
        .map_err(failed)?;
    auth.auth_enable(request(&headers, AuthEnableRequest {}))
        .await
        .map_err(failed)?;
    log_line("created the user root and enabled authentication");
    Ok(())
}

/// The token of the built-in operator. `None` if there is no secret, or if authentication is on.
async fn operator_headers_if_off(
    auth: &mut AuthClient<Channel>,
    secrets: Option<Secrets>,
) -> Result<Option<MetadataMap>, Status> {
    let Some(secrets) = secrets else {
        return Ok(None);
    };
    let name = BuiltInLogin::Operator.name().to_owned();
    let password = secrets.first().password(&name);
    let token = auth
        .authenticate(AuthenticateRequest { name, password })
        .await?
        .into_inner()
        .token;
    let mut headers = MetadataMap::new();
    headers.insert(
        "token",
        token
            .parse()
            .map_err(|_| Status::internal("the token is malformed"))?,
    );
    let status = auth.auth_status(request(&headers, AuthStatusRequest {})).await?;
    Ok((!status.get_ref().enabled).then_some(headers))
}

fn request<T>(headers: &MetadataMap, message: T) -> Request<T> {
    Request::from_parts(headers.clone(), Extensions::new(), message)
}
