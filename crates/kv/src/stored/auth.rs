//! Converts changes to users and roles to and from their stored protobuf form; `<=>` pairs the two forms.

use quorate_format::v1;
use quorate_format::v1::kv_auth_change::Change as StoredChange;
use quorate_state::stored::Stored;
use quorate_state::{stored_enum, stored_with};

use crate::command::KvAuthChange;

stored_enum! {
    KvAuthChange <=> StoredChange {
        Enable { signing_key } <=> Enable(v1::EnableKvAuth { secret: signing_key });
        InitSigningKey { signing_key } <=> InitSecret(signing_key);
        Disable <=> Disable(v1::DisableKvAuth {});
        AddUser { name, no_password, password } <=> AddUser(v1::AddKvUser { name, no_password, password });
        DeleteUser { name } <=> DeleteUser(name);
        ChangePassword { name, password } <=> ChangePassword(v1::ChangeKvPassword { name, password });
        GrantRole { user, role } <=> GrantRole(v1::KvMembership { user, role });
        RevokeRole { user, role } <=> RevokeRole(v1::KvMembership { user, role });
        AddRole { name } <=> AddRole(name);
        DeleteRole { name } <=> DeleteRole(name);
        GrantPermission { role, permission } <=> GrantPermission(v1::GrantKvPermission { role, permission });
        RevokePermission { role, key, range_end }
            <=> RevokePermission(v1::RevokeKvPermission { role, key, range_end });
    }
}

// Wraps the oneof in its message. The arguments are the name in decoding errors, the encoder and the decoder.
stored_with! {
    KvAuthChange => v1::KvAuthChange, "a change of users",
        |change| v1::KvAuthChange { change: change.to_stored() },
        |stored| Stored::from_stored(stored.change).ok();
}
