use std::fs;

use parking_lot::Mutex;
use quorate_host::{Handshake, Network, Stream, Tcp};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use super::*;
use crate::certificate::common_name;
use crate::established::CLOSE_WITHIN;
use crate::{ClientFiles, ClientTls, PasswordUse, UNKNOWN_PASSWORD, password_network};

const OLD: &str = "0123456789abcdef0123456789abcdef";
const NEW: &str = "fedcba9876543210fedcba9876543210";
const WORKER: &str = "quorate-worker";

fn secrets(text: &str) -> Secrets {
    Secrets::parse(text, "the test").unwrap()
}

fn with_password(secret: &str, user: &str, usage: PasswordUse) -> Arc<dyn Network> {
    let password = secrets(secret).first().password(user);
    password_network(Arc::new(Tcp), user, move || password.clone(), usage)
}

fn with_ca(pem: &str) -> Arc<dyn Network> {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, pem).unwrap();
    let files = ClientFiles {
        ca: file.path().to_owned(),
        identity: None,
    };
    ClientTls::load(&files).unwrap().network(Arc::new(Tcp))
}

struct Port {
    tls: SecretPortTls,
    listener: Listener,
}

impl Port {
    async fn new(list: &str) -> Self {
        let tls = SecretPortTls::new(&secrets(list), ["192.0.2.1:2379", "b:2379"]).unwrap();
        let listener = tls.client_listener(Tcp.listen("127.0.0.1:0").await.unwrap());
        Self { tls, listener }
    }

    /// Sends one byte to this port under `name`. Returns the handshake, the server's end and the client's.
    async fn connect(
        &mut self,
        network: &dyn Network,
        name: &str,
    ) -> io::Result<(Handshake, Stream, Stream)> {
        let address = self.listener.local_address()?.parse().unwrap();
        let client = async {
            let mut stream = network.dial_place(address, name).await?;
            stream.write_all(b"P").await?;
            stream.flush().await?;
            io::Result::Ok(stream)
        };
        let server = async {
            let mut stream = self.listener.accept().await?;
            assert_eq!(stream.read_u8().await?, b'P');
            io::Result::Ok(stream)
        };
        let (client, server) = tokio::join!(client, server);
        let (client, server) = (client?, server?);
        Ok((server.handshake().unwrap(), server, client))
    }

    async fn login_of(&mut self, network: &dyn Network) -> Result<Option<&'static str>, String> {
        let (handshake, ..) = self
            .connect(network, "a:1")
            .await
            .map_err(|error| error.to_string())?;
        assert!(handshake.certificate_name().is_none());
        Ok(handshake.login().map(|login| login.user))
    }
}

/// The Go and Python clients test the same values. Python's `hmac` and `cryptography` have computed them.
#[test]
fn derivations_never_change() {
    let hex = |authority: &Authority| base16ct::lower::encode_string(&authority.key().public_key_raw()[..9]);
    let login = PasswordCa::new(WORKER, " password\n").unwrap();
    assert_eq!(login.host, "b7355ccc203054db.login.quorate.invalid");
    assert_eq!(hex(&login.authority), "049c70843f7d697255");
    let clients = clients_authority(secrets(OLD).first()).unwrap();
    assert_eq!(common_name(clients.der()).unwrap(), "Quorate secret c88c442f");
    assert_eq!(hex(&clients), "04468400945bb054b2");
}

#[test]
fn a_host_keeps_its_certificate_and_many_hosts_take_bounded_memory() {
    let offers = Offers::new(&secrets(OLD)).unwrap();
    let of = |number: usize| offers.for_hosts(vec![format!("host-{number}")]).unwrap();
    assert!(Arc::ptr_eq(&of(0), &of(0)));
    assert!(!Arc::ptr_eq(&of(0), &of(1)));
    for number in 0..=SIGNED_MAX {
        of(number);
    }
    assert!(offers.signed.lock().len() <= SIGNED_MAX);
}

#[tokio::test]
async fn a_password_logs_in_as_its_own_user_unless_it_only_checks() {
    let mut port = Port::new(&format!("{NEW} {OLD}")).await;
    for secret in [OLD, NEW] {
        for user in BuiltInLogin::ALL.map(BuiltInLogin::name) {
            let [logs_in, checks] =
                [PasswordUse::LogIn, PasswordUse::CheckOnly].map(|usage| with_password(secret, user, usage));
            assert_eq!(port.login_of(&*logs_in).await, Ok(Some(user)));
            assert_eq!(port.login_of(&*checks).await, Ok(None));
        }
    }
    let (plaintext, ..) = port.connect(&Tcp, "a:1").await.unwrap();
    assert!(!plaintext.has_ended());
}

#[tokio::test]
async fn a_client_leaves_a_server_that_does_not_know_its_current_password() {
    let password = Arc::new(Mutex::new(secrets(OLD).first().password(WORKER)));
    let current = Arc::clone(&password);
    let network = password_network(
        Arc::new(Tcp),
        WORKER,
        move || current.lock().clone(),
        PasswordUse::LogIn,
    );
    let mut leaked = Port::new(OLD).await;
    assert_eq!(leaked.login_of(&*network).await, Ok(Some(WORKER)));
    *password.lock() = secrets(NEW).first().password(WORKER);
    assert_eq!(leaked.login_of(&*network).await, Err(UNKNOWN_PASSWORD.to_owned()));
}

#[tokio::test]
async fn the_workers_certificate_is_refused_at_the_operators_host() {
    let ca_of = |user| PasswordCa::new(user, &secrets(OLD).first().password(user)).unwrap();
    let (worker, operator) = (ca_of(WORKER), ca_of("quorate-operator"));
    let hello = Hello {
        host: Some(operator.host),
        local: None,
    };
    let offer = Port::new(OLD).await.tls.offer(&hello).unwrap();
    let now = rustls::pki_types::UnixTime::now();
    let verify = |authority: &Authority| offer.side.verifier.verify_client_cert(authority.der(), &[], now);
    assert!(verify(&operator.authority).is_ok());
    assert!(verify(&worker.authority).is_err());
}

#[tokio::test]
async fn removing_a_secret_ends_only_its_own_connections() {
    let mut port = Port::new(&format!("{OLD} {NEW}")).await;
    let mut connections = Vec::new();
    for secret in [OLD, NEW] {
        let network = with_password(secret, WORKER, PasswordUse::LogIn);
        connections.push(port.connect(&*network, "a:1").await.unwrap());
    }
    port.tls.replace(&secrets(NEW)).unwrap();
    tokio::time::pause();
    let wait = CLOSE_WITHIN * 2;
    let removed = timeout(wait, connections[0].1.read_u8()).await;
    assert!(removed.expect("the connection ends").is_err());
    assert!(connections[0].1.write_all(b"x").await.is_err());
    assert!(timeout(wait, connections[1].1.read_u8()).await.is_err());
    connections[1].1.write_all(b"x").await.unwrap();
}

#[tokio::test]
async fn the_printed_ca_verifies_any_name_and_the_listed_addresses() {
    let mut port = Port::new(&format!("{NEW} {OLD}")).await;
    let network = with_ca(&client_port_cas(&secrets(&format!("{OLD} {NEW}"))).unwrap());
    for name in ["balancer.example:1", "127.0.0.1:1", "[::1]:1", "192.0.2.1:1"] {
        let (handshake, ..) = port.connect(&*network, name).await.unwrap();
        assert!(handshake.has_ended() && handshake.login().is_none(), "{name}");
    }
    assert!(port.connect(&*network, "192.0.2.2:1").await.is_err());
    let of_worker = PasswordCa::new(WORKER, &secrets(NEW).first().password(WORKER)).unwrap();
    for other in [client_port_cas(&secrets(OLD)).unwrap(), of_worker.authority.pem()] {
        assert!(port.connect(&*with_ca(&other), "a:1").await.is_err());
    }
}
