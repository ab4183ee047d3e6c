//! Warns of a restore into a directory that `serve` probably does not use.

use std::path::{Path, absolute};

use quorate::unstable::backup::data_directory_around;

use crate::output::print_note;

/// The variable by which the container image and the Kubernetes manifests set the data directory of `serve`.
pub(super) const DATA_DIR_VARIABLE: &str = "QUORATE_DATA_DIR";

/// Warns but does not fail, because a restored directory may be moved into place afterwards.
pub(super) fn warn_if_misplaced(target: &Path) {
    let name = target.display();
    if let Some(found) = data_directory_around(target) {
        print_note(&format!(
            "warning: {} is a replica's data directory, and {name} is not the same; to replace its data, move it \
             away and restore to its path",
            found.display()
        ));
    }
    let resolve = |path: &Path| path.canonicalize().or_else(|_| absolute(path)).ok();
    if let Some(serve_dir) = std::env::var_os(DATA_DIR_VARIABLE).filter(|serve_dir| !serve_dir.is_empty())
        && resolve(serve_dir.as_ref()) != resolve(target)
    {
        print_note(&format!(
            "warning: `quorate serve` uses {} here ({DATA_DIR_VARIABLE}), and will not read a backup that is restored to {name}",
            serve_dir.display()
        ));
    }
}
