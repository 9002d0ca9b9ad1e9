//! What `#[derive(Settings)]` makes of a struct.

use serde_json::json;

use super::*;

/// A queue, as
/// users see it.
///
/// This paragraph is for developers.
#[derive(Debug, PartialEq, Settings)]
#[setting(connector = "queue", validate = Self::validate)]
struct Queue {
    /// The topic.
    topic: String,
    /// Where to begin.
    #[setting(default = "first", inferred)]
    start: String,
    /// Or offsets.
    #[setting(name = "start", default)]
    offsets: BTreeMap<String, u64>,
    /// Acknowledgements.
    #[setting(default = "all-replicas", only = Sink)]
    acks: Acks,
    /// Statuses.
    #[setting(default = "[408, 429]")]
    retry_on: Vec<u16>,
    /// Routes.
    routes: Option<Vec<Login>>,
    #[setting(flatten)]
    login: Option<Login>,
    #[setting(flatten, operational)]
    server: Server,
    #[setting(hidden, default)]
    found: Vec<String>,
    #[setting(skip)]
    validated: bool,
}

#[derive(Debug, PartialEq, Settings)]
enum Acks {
    #[setting(name = "0")]
    None,
    AllReplicas,
}

#[derive(Debug, PartialEq, Settings)]
struct Login {
    /// The user.
    user: String,
    /// Number of attempts.
    #[setting(default = 3, min = 1, only = Source)]
    tries: u8,
}

#[derive(Debug, PartialEq, Settings)]
struct Server {
    /// Time limit.
    #[setting(default = "15m")]
    timeout: Duration,
    /// The address.
    url: String,
    /// Buffer.
    #[setting(kind = Size, default = "1KiB")]
    buffer: usize,
}

impl Queue {
    fn validate(&mut self, written: &Value) -> Result<()> {
        self.validated = true;
        if written["topic"] == "" { Err(Error::bad_input("path-missing", "no topic")) } else { Ok(()) }
    }
}

fn queue(more: Value) -> Result<Queue> {
    let mut config = json!({"topic": "t", "url": "u"});
    config.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    Queue::from_config(&config)
}

#[test]
fn the_struct_gives_the_table() {
    let table = Queue::table(Role::Source);
    assert_eq!((table.spec.name, table.spec.doc), ("queue", "A queue, as users see it."));
    let listed: Vec<_> = table.spec.fields.iter().map(|f| (f.name, f.required, f.default)).collect();
    assert_eq!(
        listed,
        [
            ("user", false, None),
            ("url", true, None),
            ("topic", true, None),
            ("start", false, Some("first")),
            ("start", false, None),
            ("retryOn", false, Some("[408, 429]")),
            ("routes", false, None),
            ("tries", false, Some("3")),
            ("timeout", false, Some("15m")),
            ("buffer", false, Some("1KiB")),
        ]
    );
    assert_eq!(table.inferred, ["start"]);
    assert_eq!(table.operational, ["url", "timeout", "buffer"]);
    assert!(matches!(table.spec.fields[7].kind, FieldKind::Integer { min: 1, max: 255 }));
    assert!(matches!(table.spec.fields[6].kind, FieldKind::List(FieldKind::Object([_, _]))));
    let sink = Queue::table(Role::Sink).spec.fields;
    assert!(matches!(sink[5].kind, FieldKind::OneOf(["0", "all-replicas"])));
    assert!(matches!(sink[7].kind, FieldKind::List(FieldKind::Object([_]))));
}

#[test]
fn absent_settings_get_their_defaults() {
    let expected = Queue {
        topic: "t".into(),
        start: "first".into(),
        offsets: BTreeMap::new(),
        acks: Acks::AllReplicas,
        retry_on: vec![408, 429],
        routes: None,
        login: None,
        server: Server { timeout: Duration::from_secs(900), url: "u".into(), buffer: 1024 },
        found: Vec::new(),
        validated: true,
    };
    assert_eq!(queue(json!({"acks": null, "unknown": 1})).unwrap(), expected);
}

#[test]
fn given_settings_are_parsed() {
    let given =
        queue(json!({"start": {"0": 7}, "acks": "0", "user": "me", "timeout": 5, "found": ["a"]})).unwrap();
    assert_eq!((given.start.as_str(), given.offsets["0"], given.acks), ("first", 7, Acks::None));
    assert_eq!(given.login, Some(Login { user: "me".into(), tries: 3 }));
    assert_eq!((given.server.timeout, given.found.len()), (Duration::from_millis(5), 1));
    assert_eq!(queue(json!({"start": "last"})).unwrap().start, "last");
}

#[test]
fn errors_name_the_setting() {
    for (more, why) in [
        (json!({"url": null}), "`url`: it is missing"),
        (json!({"acks": "some"}), "`acks`: expected one of 0, all-replicas"),
        (json!({"routes": [{}]}), "`routes`: `user`: it is missing"),
    ] {
        let error = queue(more).unwrap_err();
        assert_eq!((error.code(), error.cause_text().as_deref()), ("settings-invalid", Some(why)));
    }
    assert_eq!(queue(json!({"topic": ""})).unwrap_err().code(), "path-missing");
}
