//! Connects the Kerberos acceptor to `core`, and reloads its keytab.

use anyhow::Context as _;
use gamekeeper_config::kerberos::KerberosCfg;
use gamekeeper_core::service::auth::gssapi::{self, SharedAcceptor};
use gamekeeper_kerberos::{Acceptor, Exchange, Keytab, Reason, Step};
use gamekeeper_text::CREDENTIALS_BYTES_MAX;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, SystemTime};
use std::{fmt, thread};
use tracing::{info, warn};

/// How often the keytab is read. The KDC uses a new key immediately, and clients do not retry after
/// a rejection, so the interval is short.
const RELOAD_INTERVAL: Duration = Duration::from_millis(100);

/// Reads and validates the keytab.
pub fn read_keytab(cfg: &KerberosCfg) -> anyhow::Result<Keytab> {
    let path = cfg.keytab.display();
    let file = gamekeeper_text::read_bytes(&cfg.keytab, CREDENTIALS_BYTES_MAX);
    let file = file.with_context(|| format!("cannot read the keytab {path}"))?;
    Keytab::parse(&file, &cfg.principal).with_context(|| format!("cannot use the keytab {path}"))
}

/// Creates the acceptor, and starts the thread that reloads its keytab.
pub fn start(cfg: &KerberosCfg) -> anyhow::Result<SharedAcceptor> {
    let keytab = read_keytab(cfg)?;
    info!(
        principal = %cfg.principal,
        key_versions = ?keytab.versions(),
        default_realm = %cfg.settings.mapping.default_realm,
        "loaded the keytab"
    );
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    let now_ms = now.as_millis() as i64;
    let acceptor = Acceptor::new(cfg.settings.clone(), keytab.clone(), rand::random(), now_ms);
    let shared = Shared(Arc::new(Mutex::new(acceptor)));
    let cfg = cfg.clone();
    let reloaded = shared.clone();
    let thread = thread::Builder::new().name("keytab".to_string());
    let started = thread.spawn(move || reload(&cfg, &reloaded, keytab));
    started.context("cannot start a thread")?;
    Ok(SharedAcceptor(Arc::new(shared)))
}

/// Reloads the keytab when it changes. While the file is unusable, the previous keys stay in use.
fn reload(cfg: &KerberosCfg, shared: &Shared, initial: Keytab) {
    let mut previous = Ok(initial);
    loop {
        thread::sleep(RELOAD_INTERVAL);
        let current = read_keytab(cfg).map_err(|error| format!("{error:#}"));
        match &current {
            _ if current == previous => {}
            Ok(keytab) => {
                shared.lock().set_keytab(keytab.clone());
                info!(key_versions = ?keytab.versions(), "reloaded the keytab");
            }
            Err(error) => warn!(%error, "cannot reload the keytab; using the previous keys"),
        }
        previous = current;
    }
}

#[derive(Clone)]
struct Shared(Arc<Mutex<Acceptor>>);

impl Shared {
    fn lock(&self) -> MutexGuard<'_, Acceptor> {
        self.0.lock().expect("the acceptor does not panic")
    }
}

impl gssapi::Acceptor for Shared {
    fn begin(&self) -> Box<dyn gssapi::Exchange> {
        Box::new(ClientExchange {
            acceptor: self.clone(),
            exchange: Exchange::default(),
        })
    }
}

struct ClientExchange {
    acceptor: Shared,
    exchange: Exchange,
}

impl fmt::Debug for ClientExchange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.exchange.fmt(f)
    }
}

impl gssapi::Exchange for ClientExchange {
    fn step(&mut self, token: &[u8], wall_ms: i64) -> Result<gssapi::Step, gssapi::Rejection> {
        match self
            .acceptor
            .lock()
            .step(&mut self.exchange, token, wall_ms)
        {
            Ok(Step::Challenge(token)) => Ok(gssapi::Step::Challenge(token.into())),
            Ok(Step::Authenticated(id)) => Ok(gssapi::Step::Authenticated(id)),
            Err(rejection) => Err(gssapi::Rejection {
                reason: rejection.reason.as_str(),
                is_transient: rejection.reason == Reason::PossibleReplay,
                detail: rejection.detail,
            }),
        }
    }
}
