//! Keeps callers without a login out of a closed replica, and limits the built-in worker and viewer to their methods.
//!
//! A call is checked where it is served, and also before it is forwarded, because the other replica may be open.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use http::HeaderValue;
use quorate_host::{BoxFuture, CertificateName, ProvedLogin};
use tonic::Status;
use tonic::metadata::MetadataMap;
use tonic::service::Routes;

use crate::access::{self, Viewer, WorkersOnly};

/// The methods that a caller may reach.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rights {
    /// Those of the built-in worker.
    Worker,
    /// Those of the built-in viewer.
    Viewer,
    /// All, and each checks the caller's own permissions.
    Own,
}

/// Tells who a caller is. The etcd API owns the users and tokens.
pub trait Logins: Send + Sync + 'static {
    /// Fails if the replica is closed and the caller has no valid login.
    /// Unless the call `needs_leader`, neither does this check.
    fn identify<'a>(
        &'a self,
        metadata: &'a MetadataMap,
        certificate: Option<CertificateName>,
        needs_leader: bool,
    ) -> BoxFuture<'a, Result<Rights, Status>>;

    /// A token for a connection that has proved `login`. `None` if its secret has just been removed.
    fn token_of(&self, login: &ProvedLogin) -> Option<HeaderValue>;

    /// Whether `password` is the built-in viewer's. `None` if `user` is someone else.
    fn check_viewer(&self, user: &str, password: &str) -> Option<bool>;
}

#[derive(Clone)]
pub(crate) struct Admission {
    pub(crate) logins: Arc<dyn Logins>,
    /// Any login but the viewer's may call these, and the program decides what it gets.
    pub(crate) program_services: Arc<[&'static str]>,
    /// Those of them that need no login.
    pub(crate) public_services: Arc<[&'static str]>,
}

impl Admission {
    /// Puts the check in front of all routes, so that a new method is covered by default.
    pub(crate) fn guard(&self, routes: Routes) -> Routes {
        let layer = from_fn_with_state(self.clone(), check_unless_of_etcd);
        routes.into_axum_router().route_layer(layer).into()
    }

    pub(crate) async fn check<B: Send>(&self, request: &mut http::Request<B>) -> Result<(), Status> {
        let uri = request.uri().clone();
        let path = uri.path();
        if access::is_for_anyone(path) || access::is_of_service(path, &self.public_services) {
            return Ok(());
        }
        let metadata = MetadataMap::from_headers(request.headers().clone());
        let certificate = request.extensions().get::<CertificateName>().cloned();
        let needs_leader = access::is_redirected(path);
        match self.logins.identify(&metadata, certificate, needs_leader).await? {
            Rights::Worker if !access::is_of_service(path, &self.program_services) => {
                WorkersOnly::Login.check(path)?;
                request.extensions_mut().insert(WorkersOnly::Login);
            }
            Rights::Viewer => {
                Viewer.check(path)?;
                request.extensions_mut().insert(Viewer);
            }
            Rights::Worker | Rights::Own => {}
        }
        Ok(())
    }
}

async fn check_unless_of_etcd(
    State(admission): State<Admission>,
    mut request: Request,
    next: Next,
) -> Response {
    if !access::is_of_etcd(request.uri().path())
        && let Err(status) = admission.check(&mut request).await
    {
        return status.into_http();
    }
    next.run(request).await
}
