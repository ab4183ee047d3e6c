//! [`Caller`], by which a handler decides whether to reject a call.

use std::net::SocketAddr;

use tonic::{Request, Status};

/// The client of a call to a leader service.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Caller {
    /// The etcd user of its token or certificate, or the name of its built-in login; `None` if the client
    /// has not logged in, which only an open port or a [public service](crate::Builder::public_leader_service) allows.
    /// Of the built-in logins, `quorate-operator` has the role `root`, and the others have none.
    pub user: Option<String>,
    /// That user's roles when the call was admitted. A stream ends if the user loses one of them.
    pub roles: Vec<String>,
    /// The remote address of the connection, which may be that of a load balancer.
    pub address: Option<SocketAddr>,
}

impl Caller {
    /// Returns the caller of a handler's request. Fails if the request did not come through a leader service.
    pub fn of<T>(request: &Request<T>) -> Result<Self, Status> {
        let caller = request.extensions().get::<Self>().cloned();
        caller.ok_or_else(|| Status::internal("this service was not added with Builder::leader_service"))
    }

    /// Whether the user has this role. False without a user.
    #[must_use]
    pub fn has_role(&self, role: &str) -> bool {
        self.roles.iter().any(|own| own == role)
    }
}
