//! Metrics of elected roles: the active/standby services of `quorate run`, whose holder is the active host.

use quorate_machine::StateImage;

use super::family::{Family, Value};

/// `hides_names` leaves out the series that have names in their labels.
pub(super) fn families(image: &StateImage, hides_names: bool) -> [Family; 5] {
    let roles = image.roles();
    let (mut tokens, mut standbys) = (Vec::new(), Vec::new());
    for role in roles.iter().filter(|_| !hides_names) {
        let label = ("role", role.name.clone());
        if let Some(holder) = role.holding_candidate() {
            let labels = vec![("holder", holder.name.clone()), label.clone()];
            tokens.push((labels, Value::Gauge(role.status().token as f64)));
        }
        standbys.push((vec![label], Value::Gauge(role.standbys().len() as f64)));
    }
    let vacant = roles.iter().filter(|role| role.holder.is_none()).count();
    let without_standby = roles
        .iter()
        .filter(|role| role.holder.is_some() && role.standbys().is_empty());
    [
        Family::gauge(
            "quorate_roles",
            "Number of roles that have candidates",
            roles.len() as f64,
        ),
        Family::gauge(
            "quorate_roles_vacant",
            "Number of roles that have candidates but no holder",
            vacant as f64,
        ),
        Family::gauge(
            "quorate_roles_without_standby",
            "Number of roles that have a holder but no other eligible candidate",
            without_standby.count() as f64,
        ),
        Family {
            name: "quorate_role_token",
            help: "Fencing token of a role's holder",
            samples: tokens,
        },
        Family {
            name: "quorate_role_standbys",
            help: "Number of a role's eligible candidates other than its holder",
            samples: standbys,
        },
    ]
}
