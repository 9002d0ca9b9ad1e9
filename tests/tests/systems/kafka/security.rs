//! SASL, TLS and permissions, on a broker that has a listener for each and denies by default.

use base64::Engine as _;
use conveyor_tests::servers::free_address;
use conveyor_tests::servers::service::{Kind, Service};
use serde_json::json;

use super::{NUMBERS, Peer, SETTINGS, assert_says, await_numbers, cases, copy, example, rig, run_cases};
use crate::rig::{Form, MANIFEST, Rig};

const PASSWORD: &str = "right-horse-battery";

struct Guarded {
    peer: Peer,
    /// The listeners with SASL over TLS, and with client certificates.
    sasl: String,
    mutual: String,
    broker: Service,
}

impl Guarded {
    fn start() -> Self {
        let [sasl, mutual, controller] = [(); 3].map(|()| free_address().unwrap().to_string());
        let broker = Service::with(Kind::Kafka, |address, folder| {
            let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
            std::fs::write(folder.join("cert.pem"), made.cert.pem()).unwrap();
            std::fs::write(folder.join("key.pem"), made.signing_key.serialize_pem() + &made.cert.pem())
                .unwrap();
            let (listeners, folder) =
                (format!("PLAINTEXT://{address},SASL://{sasl},MUTUAL://{mutual}"), folder.display());
            let login = "sasl.jaas.config=org.apache.kafka.common.security";
            let settings = format!(
                "listeners={listeners},CONTROLLER://{controller}
                advertised.listeners={listeners}
                controller.quorum.voters=1@{controller}
                listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL:SASL_SSL,MUTUAL:SSL
                ssl.keystore.type=PEM
                ssl.keystore.location={folder}/key.pem
                ssl.truststore.type=PEM
                ssl.truststore.location={folder}/cert.pem
                listener.name.mutual.ssl.client.auth=required
                sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512,OAUTHBEARER
                listener.name.sasl.plain.{login}.plain.PlainLoginModule required user_ada=\"{PASSWORD}\" user_bob=\"{PASSWORD}\";
                listener.name.sasl.scram-sha-256.{login}.scram.ScramLoginModule required;
                listener.name.sasl.scram-sha-512.{login}.scram.ScramLoginModule required;
                listener.name.sasl.oauthbearer.{login}.oauthbearer.OAuthBearerLoginModule required;
                listener.name.sasl.scram-sha-256.connections.max.reauth.ms=5000
                listener.name.sasl.oauthbearer.connections.max.reauth.ms=60000
                authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
                super.users=User:ANONYMOUS;User:ada;User:CN=rcgen self signed cert"
            );
            settings.lines().map(str::trim).chain(SETTINGS).map(String::from).collect()
        });
        let broker = broker.unwrap();
        Self { peer: Peer::new(&broker.url()), sasl, mutual, broker }
    }

    /// A copy that logs in with the password in the file `password`.
    fn login(&self, mode: &str, topic: &str, [mechanism, user, password]: [&str; 3]) -> Rig {
        let settings = format!(
            "tls: {{caCert: {}}}, sasl: {{mechanism: {mechanism}, username: {user}, password: {{secret: {{file: password}}}}}}",
            self.broker.path("cert.pem").display()
        );
        let rig = rig(&copy(&self.peer, mode, topic, [&settings, &settings, NUMBERS])
            .replace(&self.peer.brokers, &self.sasl));
        std::fs::write(rig.path("password"), password).unwrap();
        rig
    }
}

#[test]
fn brokers_are_guarded() {
    let guarded = Guarded::start();
    for bits in [256, 512] {
        guarded.peer.call(json!(["set_password", "ada", PASSWORD, bits]));
    }
    guarded.peer.create("secret", 1);
    run_cases(
        &guarded,
        cases![
            each_mechanism_logs_in,
            certificates_are_checked_both_ways,
            the_documented_rights_are_enough,
            a_renewed_password_is_taken_up,
            hosted_logins_are_signed_and_renewed
        ],
    );
}

fn each_mechanism_logs_in(guarded: &Guarded) {
    let parts = [json!({"alg": "none"}), json!({"sub": "ada", "exp": 4_000_000_000_u64})];
    let token = parts
        .map(|part| base64::engine::general_purpose::URL_SAFE_NO_PAD.encode(part.to_string()) + ".")
        .concat();
    for (mechanism, password) in [("PLAIN", PASSWORD), ("SCRAM-SHA-512", PASSWORD), ("OAUTHBEARER", &token)] {
        let said = guarded.login("job", "secret", [mechanism, "ada", password]).ok(&["doctor", MANIFEST]);
        assert_says(&said.stdout, "may read `secret`");
        let said = guarded
            .login("job", "secret", [mechanism, "ada", "wrong-horse"])
            .refused(&["-vv", "run", MANIFEST]);
        assert_says(&said, "kafka-login");
        assert!(!said.contains("wrong-horse"), "{said}");
    }
}

fn certificates_are_checked_both_ways(Guarded { peer, broker, mutual, .. }: &Guarded) {
    let with =
        |tls: &str| rig(&copy(peer, "job", "secret", [tls, tls, NUMBERS]).replace(&peer.brokers, mutual));
    let [cert, key] = ["cert.pem", "key.pem"].map(|name| broker.path(name).display().to_string());
    with(&format!("tls: {{caCert: {cert}, cert: {cert}, key: {{secret: {{file: {key}}}}}}}"))
        .ok(&["doctor", MANIFEST]);
    assert_says(&with("tls: {}").refused(&["doctor", MANIFEST]), "UnknownIssuer");
    assert_says(&with(&format!("tls: {{caCert: {cert}}}")).refused(&["doctor", MANIFEST]), "`tls`");
    assert_says(&with("").refused(&["doctor", MANIFEST]), "requires TLS");
}

fn the_documented_rights_are_enough(guarded @ Guarded { peer, .. }: &Guarded) {
    let allow = |kind: &str, prefix: &str, operations: &[&str]| {
        peer.call(json!(["allow", "bob", kind, prefix, operations]))
    };
    allow("TOPIC", "granted", &["READ"]);
    peer.create("granted", 1);
    peer.create("granted-out", 1);
    let rig = guarded.login("job", "granted", ["PLAIN", "bob", PASSWORD]);
    assert_says(&rig.refused(&["doctor", MANIFEST]), "may not write to `granted-out`");
    allow("TOPIC", "granted-out", &["WRITE"]);
    allow("TOPIC", "conveyor-ledger", &["CREATE", "READ", "WRITE"]);
    allow("TRANSACTIONAL_ID", "conveyor/", &["WRITE"]);
    // Once the broker has a later topic, it also has these permissions.
    peer.create("later", 1);
    peer.feed("granted", 0..3);
    rig.ok(&["doctor", MANIFEST]);
    rig.ok(&["run", MANIFEST]);
    assert_eq!(peer.numbers("granted-out"), [0, 1, 2]);
}

fn a_renewed_password_is_taken_up(guarded @ Guarded { peer, .. }: &Guarded) {
    peer.create("renewed", 1);
    peer.feed("renewed", 0..3);
    let mut rig = guarded.login("streaming", "renewed", ["SCRAM-SHA-256", "ada", PASSWORD]);
    rig.start();
    await_numbers(&rig, peer, "renewed-out", 0..3);
    peer.call(json!(["set_password", "ada", "another-horse", 256]));
    rig.wait("the reason", || rig.waits().filter(|why| why.contains("kafka-login-expired")));
    peer.feed("renewed", 3..6);
    std::fs::write(rig.path("password"), "another-horse").unwrap();
    await_numbers(&rig, peer, "renewed-out", 0..6);
    assert!(!rig.said().contains("horse"));
}

fn hosted_logins_are_signed_and_renewed(Guarded { peer, broker, sasl, .. }: &Guarded) {
    let ports = peer.call(json!(["hosted", broker.path("key.pem")]));
    let (front, tokens) = (format!("127.0.0.1:{}", ports[0]), format!("http://127.0.0.1:{}", ports[1]));
    let tls = format!("tls: {{caCert: {}}}", broker.path("cert.pem").display());
    let with = |aws: &str, client: &str, cloud: &str| {
        let variables = [
            ("AWS_ACCESS_KEY_ID", "AKID"),
            ("AWS_SECRET_ACCESS_KEY", aws),
            ("AWS_SESSION_TOKEN", "a/horse+="),
            ("AWS_EC2_METADATA_DISABLED", "true"),
            ("CLIENT_SECRET", client),
        ];
        let rig = Rig::new(Form::Run, &variables);
        rig.manifest(&example(
            "kafka-hosted",
            &[
                ("msk.example:9098", &front),
                ("cloud.example:9092", cloud),
                ("https://login.example", &tokens),
                ("tls: {}", &tls),
            ],
        ));
        rig
    };
    peer.create("events", 1);
    peer.feed("events", 0..3);
    // Only the stand-in demands the extensions.
    with(PASSWORD, PASSWORD, &front).ok(&["doctor", MANIFEST]);
    let said = with("wrong-horse", "wrong-horse", &front).refused(&["-vv", "doctor", MANIFEST]);
    assert!(
        said.contains("kafka-login") && said.contains("invalid_client") && !said.contains("horse"),
        "{said}"
    );
    let mut rig = with(PASSWORD, PASSWORD, sasl);
    rig.start();
    await_numbers(&rig, peer, "imported", 0..3);
    peer.call(json!(["await_expired_tokens"]));
    peer.feed("events", 3..6);
    await_numbers(&rig, peer, "imported", 0..6);
    assert!(!rig.said().contains("horse") && !rig.said().contains("eyJ"), "{}", rig.said());
}
