//! [`PermissionCheck`], the part of a call's authorization that depends on a name in its request.

use std::sync::Arc;

use parking_lot::Mutex;
use quorate_host::request::{Fact, note};
use tonic::metadata::MetadataMap;
use tonic::{Request, Status};

use crate::auth::{AuthError, Authorizer};
use crate::permission::{Level, Object, Permission};
use crate::{deadline, status};

/// A caller and the rule of its method. Without `require_permissions`, it permits everything. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct PermissionCheck(Option<Arc<Inner>>);

struct Inner {
    authorizer: Arc<dyn Authorizer>,
    metadata: MetadataMap,
    object: Object,
    level: Level,
    last_required: Mutex<Option<Permission>>,
}

impl PermissionCheck {
    pub(crate) fn new(
        authorizer: Arc<dyn Authorizer>,
        metadata: MetadataMap,
        object: Object,
        level: Level,
    ) -> Self {
        Self(Some(Arc::new(Inner {
            authorizer,
            metadata,
            object,
            level,
            last_required: Mutex::default(),
        })))
    }

    /// The check that the middleware has left to the handler.
    pub(crate) fn of<T>(request: &Request<T>) -> Self {
        request.extensions().get::<Self>().cloned().unwrap_or_default()
    }

    pub(crate) fn is_on(&self) -> bool {
        self.0.is_some()
    }

    /// Fails unless the caller has the permission for the pool or role `name`.
    pub(crate) async fn require(&self, name: &str) -> Result<(), Status> {
        let Some(inner) = &self.0 else {
            return Ok(());
        };
        let (permission, deadline) = (inner.permission(name), deadline::for_call(&inner.metadata));
        // Before the check, so that a revocation during it is not missed.
        *inner.last_required.lock() = Some(permission.clone());
        if inner.authorizer.is_exempt(&inner.metadata, deadline).await {
            return Ok(());
        }
        let checked = inner
            .authorizer
            .require_permission(&inner.metadata, &permission, deadline);
        checked.await.map_err(|error| {
            if matches!(error, AuthError::NotPermitted | AuthError::NoToken) {
                note(Fact::MissingPermission(&permission.to_string()));
            }
            status::permission_denied(error, &permission)
        })
    }

    /// The permission that a stream needs to stay open.
    pub(crate) fn last_required(&self) -> Option<Permission> {
        self.0.as_ref()?.last_required.lock().clone()
    }

    /// Checks against the local state, which the caller must have confirmed to be recent.
    fn permits(&self, name: &str) -> Result<bool, AuthError> {
        self.0.as_ref().map_or(Ok(true), |inner| {
            let permission = inner.permission(name);
            inner.authorizer.has_permission(&inner.metadata, &permission)
        })
    }

    /// Keeps the entries of a listing that the caller may see.
    pub(crate) fn retain<T>(&self, entries: &mut Vec<T>, name: fn(&T) -> &str) -> Result<(), Status> {
        for entry in std::mem::take(entries) {
            if self.permits(name(&entry)).map_err(status::unauthorized)? {
                entries.push(entry);
            }
        }
        Ok(())
    }
}

impl Inner {
    fn permission(&self, name: &str) -> Permission {
        Permission::new(self.object, name, self.level)
    }
}
