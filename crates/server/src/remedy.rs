//! The remedies for etcd's denials. Its clients match the text of an error, so the audit log and the JSON gateway
//! carry the remedy beside that text.

pub(crate) const NO_LOGIN: &str = "log in with what `quorate secret login operator` prints, or as a stored user while \
    authentication is on; etcdctl takes --user, and the JSON gateway a token from /v3/auth/authenticate in the header \
    Authorization";
pub(crate) const NO_PERMISSION: &str = "quorate-worker may not use the etcd API, so use `quorate secret login operator`; \
    a stored user needs a role with the permission, from `etcdctl role grant-permission`";
const WRONG_PASSWORD: &str = "a built-in login needs what `quorate secret password` prints for this cluster's secret; \
    a stored user can log in only while authentication is on";
const INVALID_TOKEN: &str = "the token has expired or was revoked; log in again";

/// `None` unless `message` is one of etcd's denials.
pub(crate) fn for_etcd_error(message: &str) -> Option<&'static str> {
    let ("etcdserver" | "auth", error) = message.split_once(": ")? else {
        return None;
    };
    match error {
        "user name is empty" => Some(NO_LOGIN),
        "permission denied" => Some(NO_PERMISSION),
        "authentication failed, invalid user ID or password" => Some(WRONG_PASSWORD),
        "invalid auth token" => Some(INVALID_TOKEN),
        _ => None,
    }
}
