//! Calls every gRPC method and HTTP route as each kind of user, on every path to the leader. A method that
//! [`methods`] does not list fails a test.

mod calls;
mod methods;

use std::collections::{BTreeMap, BTreeSet};

use prost::Message;
use prost_types::FileDescriptorSet;
use quorate::Profile;
use quorate_api::authpb::permission::Type;
use quorate_api::etcdserverpb::auth_client::AuthClient;
use quorate_api::etcdserverpb::kv_client::KvClient;
use quorate_api::etcdserverpb::{AuthEnableRequest, AuthenticateRequest};

use self::calls::{Outcome, Path, Way};
use self::methods::{Method, OPEN, PAGES, Port, UNDECLARED, User, VIEWS, gateway_routes, methods};
use crate::closed::{OPERATOR, SECRET, VIEWER, WORKER, built_in_token, on_network, secret_file};
use crate::cluster::{Cluster, LONG_TIMEOUT, channel, rpc, with_timeout};
use crate::etcd;
use crate::login::{Admin, PASSWORD, add_user, enable_auth_at};

const USER_NAMES: [(User, &str); 4] = [
    (User::NoRole, "worker"),
    (User::Worker, "reader"),
    (User::Manager, "writer"),
    (User::Root, "root"),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Authentication {
    Off,
    /// With `require_login = false`.
    On,
    /// With `require_permissions = false`.
    RequireLogin,
    /// The default settings.
    RequirePermissions,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Exposure {
    Loopback,
    /// On a network, with a secret and `open_client_port`.
    Open,
    /// On a network, with a secret.
    Closed,
}

#[derive(Debug, Clone, Copy)]
struct Setup {
    replicas: usize,
    authentication: Authentication,
    exposure: Exposure,
    has_operator_port: bool,
}

#[derive(Debug, Clone, Copy)]
struct Place {
    is_leader: bool,
    is_operator_port: bool,
    way: Way,
}

struct Fixture {
    setup: Setup,
    cluster: Cluster,
    /// For each replica, the address that serves every method.
    operator_addresses: Vec<String>,
    tokens: BTreeMap<User, Option<String>>,
    failures: Vec<String>,
}

impl Fixture {
    async fn start(setup: Setup) -> Self {
        let (mut cluster, mut operator_addresses) = (Cluster::unstarted(setup.replicas).await, Vec::new());
        let secret = secret_file(SECRET);
        for number in 0..setup.replicas {
            // The longest timeouts, so that a busy machine keeps its leader.
            let mut builder = cluster.builder(number).profile(Profile::Region);
            builder = match setup.authentication {
                Authentication::On => builder.require_login(false),
                Authentication::RequireLogin => builder.require_permissions(false),
                Authentication::Off | Authentication::RequirePermissions => builder,
            };
            let mut address = cluster.members[number].client_address.clone();
            if setup.exposure != Exposure::Loopback {
                builder = on_network(builder, &address).secret_file(secret.path());
                builder = builder.open_client_port(setup.exposure == Exposure::Open);
            }
            if setup.has_operator_port {
                address = cluster.reserve_address().await;
                builder = builder.operator_address(&address);
            }
            operator_addresses.push(address);
            let starting = builder.leader_silence_min(Some(LONG_TIMEOUT)).start();
            cluster.insert_replica(number, starting.await.unwrap());
        }
        cluster.wait_until_idle().await;
        let mut fixture = Self {
            setup,
            cluster,
            operator_addresses,
            tokens: BTreeMap::from([(User::Anonymous, None)]),
            failures: Vec::new(),
        };
        if setup.exposure != Exposure::Loopback {
            for (user, name) in [
                (User::BuiltInWorker, WORKER),
                (User::BuiltInOperator, OPERATOR),
                (User::BuiltInViewer, VIEWER),
            ] {
                let token = built_in_token(channel(&fixture.operator_addresses[0]), name).await;
                fixture.tokens.insert(user, Some(token));
            }
        }
        let operator = fixture.admin();
        // The election `p` has a leader, so that an observer gets a response.
        rpc(KvClient::new(operator.service()).put(etcd::put("p/1", ""))).await;
        if setup.authentication != Authentication::Off {
            let keys = ["/quorate/pools/p", "/quorate/roles/p", "/quorate/vector-database"];
            add_user(operator.clone(), "reader", Type::Read, &keys).await;
            add_user(operator.clone(), "writer", Type::Readwrite, &keys).await;
            enable_auth_at(operator).await;
            fixture.log_in().await;
        }
        fixture
    }

    /// For the calls that are made while authentication is off.
    fn admin(&self) -> Admin {
        let token = self.tokens.get(&User::BuiltInOperator).cloned().flatten();
        Admin(channel(&self.operator_addresses[0]), token)
    }

    /// A login is linearizable, so afterwards every replica knows that authentication is on.
    async fn log_in(&mut self) {
        let addresses = self.operator_addresses.iter().cycle();
        for ((user, name), address) in USER_NAMES.into_iter().zip(addresses) {
            let login = AuthenticateRequest {
                name: name.to_owned(),
                password: PASSWORD.to_owned(),
            };
            let token = rpc(AuthClient::new(channel(address)).authenticate(login))
                .await
                .token;
            self.tokens.insert(user, Some(token));
        }
    }

    async fn check_every_place(&mut self) {
        let leader = self.cluster.leader().await;
        let (numbers, ways) = match self.setup.replicas {
            1 => (vec![leader], vec![Way::Direct]),
            _ => (
                vec![leader, self.cluster.follower().await],
                vec![Way::Direct, Way::Forwarded],
            ),
        };
        for number in numbers {
            let mut ports = vec![(false, self.cluster.members[number].client_address.clone())];
            if self.setup.has_operator_port {
                ports.push((true, self.operator_addresses[number].clone()));
            }
            for (is_operator_port, address) in ports {
                for &way in &ways {
                    let path = Path::new(&address, way);
                    let is_leader = number == leader;
                    self.check_place(
                        &path,
                        Place {
                            is_leader,
                            is_operator_port,
                            way,
                        },
                    )
                    .await;
                }
            }
        }
        assert_eq!(self.cluster.leader().await, leader, "the leader has changed");
    }

    async fn check_place(&mut self, path: &Path, place: Place) {
        let grpc = methods().into_iter().map(|method| (None, method));
        let json = gateway_routes()
            .into_iter()
            .map(|(route, method)| (Some(route), method));
        let users = Vec::from_iter(self.tokens.keys().copied());
        for (route, method) in grpc.chain(json) {
            for &user in &users {
                let token = self.tokens[&user].as_deref();
                let outcome = match &route {
                    Some(route) => with_timeout(path.post(route, &method.path, token)).await,
                    None => with_timeout(path.grpc(&method.path, token)).await,
                };
                if !self.allowed_outcomes(&method, user, place).contains(&outcome) {
                    let name = route.as_ref().unwrap_or(&method.path);
                    self.failures
                        .push(format!("{name} as {user:?} at {place:?}: {outcome:?}"));
                }
                if method.path.ends_with("/AuthDisable") && outcome == Outcome::Served {
                    self.enable_auth_again().await;
                }
            }
        }
        for (port, route) in PAGES {
            for (user, token) in &self.tokens {
                let outcome = with_timeout(path.get(route, token.as_deref())).await;
                let want = match self.is_wrong_port(port, place) {
                    true => Outcome::WrongPort,
                    false => Outcome::Served,
                };
                if outcome != want {
                    self.failures
                        .push(format!("{route} as {user:?} at {place:?}: {outcome:?}"));
                }
            }
        }
    }

    async fn enable_auth_again(&mut self) {
        if self.setup.authentication != Authentication::Off {
            rpc(AuthClient::new(self.admin().service()).auth_enable(AuthEnableRequest {})).await;
            self.log_in().await;
        }
    }

    fn is_wrong_port(&self, port: Port, place: Place) -> bool {
        self.setup.has_operator_port && port == Port::Operators && !place.is_operator_port
    }

    fn is_permitted(&self, method: &Method, user: User) -> bool {
        let least_user = match self.setup.authentication {
            Authentication::Off => User::Anonymous,
            Authentication::On => method.least_user_without_permissions(false),
            Authentication::RequireLogin => method.least_user_without_permissions(true),
            Authentication::RequirePermissions => method.least_user,
        };
        let is_open = OPEN.contains(&method.path.as_str());
        match user {
            User::Anonymous if self.setup.exposure == Exposure::Closed => is_open,
            User::BuiltInWorker => is_open || method.port == Port::Both,
            User::BuiltInViewer => is_open || VIEWS.split_whitespace().any(|end| method.path.ends_with(end)),
            _ => user >= least_user,
        }
    }

    fn allowed_outcomes(&self, method: &Method, user: User, place: Place) -> Vec<Outcome> {
        let (is_permitted, is_wrong_port) = (
            self.is_permitted(method, user),
            self.is_wrong_port(method.port, place),
        );
        // The port is checked for each write, and so after the stream's user.
        if is_wrong_port && method.path != "/quorate.v1.Writes/Write" {
            return vec![Outcome::WrongPort];
        }
        let mut allowed = vec![match user {
            _ if is_permitted && is_wrong_port => Outcome::WrongPort,
            _ if is_permitted => Outcome::Served,
            User::Anonymous => Outcome::NeedsLogin,
            _ => Outcome::NotPermitted,
        }];
        // Only the leader reads which pool a worker joins, and what it writes.
        let passes_a_follower = is_permitted
            || (method.path.ends_with("/JoinPool") && user != User::Anonymous)
            || (method.path.ends_with("/Write") && user == User::BuiltInWorker);
        let is_redirecting = !place.is_leader && !place.is_operator_port && place.way == Way::Direct;
        if passes_a_follower && is_redirecting && method.path.starts_with("/quorate.v1.") {
            allowed.push(Outcome::Redirected);
        }
        allowed
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_call_is_admitted_only_for_its_users_and_at_its_ports() {
    check_setups(&[
        (1, Authentication::Off, Exposure::Closed, false),
        (1, Authentication::On, Exposure::Loopback, false),
        (1, Authentication::RequireLogin, Exposure::Closed, false),
        (1, Authentication::RequirePermissions, Exposure::Open, true),
    ])
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "takes two minutes of CPU time"]
async fn no_path_to_the_leader_admits_more() {
    check_setups(&[
        (3, Authentication::Off, Exposure::Loopback, true),
        (3, Authentication::Off, Exposure::Closed, true),
        (3, Authentication::RequirePermissions, Exposure::Closed, false),
        (3, Authentication::RequirePermissions, Exposure::Loopback, true),
    ])
    .await;
}

async fn check_setups(setups: &[(usize, Authentication, Exposure, bool)]) {
    let mut failures = Vec::new();
    for &(replicas, authentication, exposure, has_operator_port) in setups {
        let setup = Setup {
            replicas,
            authentication,
            exposure,
            has_operator_port,
        };
        let mut fixture = Fixture::start(setup).await;
        fixture.check_every_place().await;
        failures.extend(
            fixture
                .failures
                .iter()
                .map(|failure| format!("{setup:?}: {failure}")),
        );
        fixture.cluster.stop().await;
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn the_tables_list_every_method_once() {
    let mut declared = BTreeSet::new();
    let sets = [
        quorate_api::DESCRIPTORS,
        tonic_health::pb::FILE_DESCRIPTOR_SET,
        tonic_reflection::pb::v1::FILE_DESCRIPTOR_SET,
    ];
    for file in sets
        .into_iter()
        .flat_map(|set| FileDescriptorSet::decode(set).unwrap().file)
    {
        for service in &file.service {
            for method in &service.method {
                declared.insert(format!(
                    "/{}.{}/{}",
                    file.package(),
                    service.name(),
                    method.name()
                ));
            }
        }
    }
    let mut paths = BTreeSet::from_iter(methods().into_iter().map(|method| method.path));
    assert_eq!(paths.len(), methods().len());
    paths.retain(|path| !path.starts_with(UNDECLARED));
    let different: Vec<_> = declared.symmetric_difference(&paths).collect();
    assert!(
        different.is_empty(),
        "decide who may call these, and update the table: {different:?}"
    );

    paths.retain(|path| !path.starts_with("/quorate.") && !path.starts_with("/grpc."));
    for (_, method) in gateway_routes() {
        paths.remove(&method.path);
    }
    assert_eq!(
        Vec::from_iter(paths),
        ["/etcdserverpb.KV/RangeStream"],
        "the methods without JSON"
    );
}
