//! The file `initialize`, with which the operator allows one bootstrap with an empty tree although
//! `db.autocreate=false`. In ZooKeeper: `FileTxnSnapLog.restore`.

use gamekeeper_config::ZooCfg;
use gamekeeper_core::base::{Epoch, Event};
use std::fs::{self, File};
use std::iter;
use std::path::PathBuf;
use tracing::{info, warn};

/// The existing files. ZooKeeper's guide and its `zkServer-initialize.sh` put the file into `dataDir`,
/// but its server looks in `dataLogDir`.
fn find(cfg: &ZooCfg) -> impl Iterator<Item = PathBuf> {
    iter::once(&cfg.data_dir)
        .chain(&cfg.log_dir)
        .map(|dir| dir.join("initialize"))
        .filter(|path| path.is_file())
}

/// True if this server may take part in creating an ensemble with an empty tree.
pub fn allows_empty_tree(cfg: &ZooCfg) -> bool {
    cfg.creates_tree || cfg.may_bootstrap && find(cfg).next().is_some()
}

/// True if the event shows that a leader's history is durable on this server. A first configuration
/// alone is not enough, because the next start may discard it.
pub fn proves_joined(event: &Event) -> bool {
    matches!(event, Event::EpochCurrent(_))
        || matches!(event, Event::Recovered { ensemble: Some(_), current, .. } if *current > Epoch::ZERO)
}

/// Deletes the file, which would otherwise allow an empty tree after the data is lost. This does not
/// depend on `db.autocreate`, because the operator may set that later.
pub fn delete(cfg: &ZooCfg) {
    for path in find(cfg) {
        let deleted =
            fs::remove_file(&path).and_then(|()| File::open(path.with_file_name("."))?.sync_all());
        let file = path.display();
        match deleted {
            Ok(()) => info!(%file, "deleted the file, because this server has joined an ensemble"),
            Err(error) => warn!(
                %file,
                %error,
                "cannot delete the file: delete it, or db.autocreate=false will not prevent an empty ensemble"
            ),
        }
    }
}
