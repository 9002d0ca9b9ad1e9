//! The test servers: they respond, and keep their data when stopped, killed and restarted.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::Command;

use conveyor_tests::failure::succeed;
use conveyor_tests::python;
use conveyor_tests::servers::service::{Kind, PASSWORD, Service};

/// Runs a Python program that has Kafka's client.
fn kafka(program: &str, service: &Service) -> String {
    let python = python::with("confluent-kafka==2.16.2").expect("Kafka's client can be installed");
    let output =
        succeed(Command::new(python).args(["-c", program, &service.url()])).expect("the program succeeds");
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}

#[test]
fn kafka_keeps_what_a_transaction_wrote_through_a_kill() {
    let mut service = Service::start(Kind::Kafka).expect("Kafka starts");
    let write = r#"
import sys
from confluent_kafka import Producer
producer = Producer({"bootstrap.servers": sys.argv[1], "transactional.id": "t"})
producer.init_transactions(60)
for text, end in (("kept", producer.commit_transaction), ("dropped", producer.abort_transaction)):
    producer.begin_transaction()
    producer.produce("topic", text)
    producer.flush()
    end()
"#;
    kafka(write, &service);
    service.kill().expect("it can be killed");
    service.resume().expect("it starts again");
    let read = r#"
import sys
from confluent_kafka import Consumer, TopicPartition
consumer = Consumer({"bootstrap.servers": sys.argv[1], "group.id": "g", "enable.partition.eof": True})
consumer.assign([TopicPartition("topic", 0, 0)])
found = []
while (message := consumer.poll(60)) and not message.error():
    found.append(message.value().decode())
print(found)
"#;
    assert_eq!(kafka(read, &service), "['kept']");
}

fn http(service: &Service, method: &str, path: &str, body: &str) -> String {
    let mut stream = TcpStream::connect(service.address).expect("the registry listens");
    let length = body.len();
    let request = format!(
        "{method} /apis/ccompat/v6{path} HTTP/1.1\r\nhost: registry\r\nconnection: close\r\n\
         content-type: application/json\r\ncontent-length: {length}\r\n\r\n{body}"
    );
    stream.write_all(request.as_bytes()).expect("the registry reads");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).expect("the registry answers");
    answer
}

#[test]
fn the_registry_keeps_schemas_through_a_restart() {
    let mut service = Service::start(Kind::Registry).expect("the registry starts");
    let answer = http(&service, "POST", "/subjects/orders/versions", r#"{"schema":"\"string\""}"#);
    assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
    service.stop().expect("it ends");
    service.resume().expect("it starts again");
    let answer = http(&service, "GET", "/subjects/orders/versions/1", "");
    assert!(answer.contains(r#""schema":"\"string\"""#), "{answer}");
}

#[test]
fn postgres_keeps_committed_rows_through_a_kill() {
    let mut service = Service::start(Kind::Postgres).expect("PostgreSQL starts");
    let python = python::with("pg8000==1.31.6").expect("a client can be installed");
    let address = service.address.to_string();
    let ask = |statement: &str| {
        let program = r#"
import sys
import pg8000.native
host, port = sys.argv[1].split(":")
connection = pg8000.native.Connection("postgres", host=host, port=int(port), password=sys.argv[2])
print(connection.run(sys.argv[3]))
"#;
        let output = succeed(Command::new(&python).args(["-c", program, &address, PASSWORD, statement]));
        String::from_utf8_lossy(&output.expect("the statement succeeds").stdout).trim().to_owned()
    };
    ask("create table kept as select 7 as a");
    assert_eq!(ask("show wal_level"), "[['logical']]");
    service.kill().expect("it can be killed");
    service.resume().expect("it starts again");
    assert_eq!(ask("select a from kept"), "[[7]]");
}
