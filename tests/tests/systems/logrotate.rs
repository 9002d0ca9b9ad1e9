//! Followed logs under the real logrotate.

use std::path::Path;
use std::process::Command;

use conveyor_tests::binary;

#[test]
fn random_sequences_under_logrotate_give_the_lines_written() {
    let mut command = Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("sequences/logs.py"));
    command.arg(binary::conveyorctl().expect("conveyorctl builds")).args(["--seeds", "3"]);
    let output = command.output().expect("Python starts");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&[output.stdout, output.stderr].concat()));
}
