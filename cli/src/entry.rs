//! The whole program except its connectors: reads settings, runs one command, and returns an exit code.

use std::process::ExitCode;

use conveyor_model::connector::Registry;

use crate::args::objects::join_kind_and_name;
use crate::machine::{self, Machine};
use crate::output::talk;
use crate::{commands, crash, events, exit, logging, settings};

/// Runs `conveyorctl` with these connectors, which are available to every command, including `router` and
/// `sidecar`. It parses the process's arguments. Call it once, from an otherwise empty `main`.
pub fn main(registry: Registry) -> ExitCode {
    machine::spare(&Machine::here());
    let usual = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        // A panic is the runtime's only way to report that it cannot start a thread.
        if panic.to_string().contains("can't spawn") {
            let error = machine::no_thread(&Machine::here(), "the runtime cannot start another one", 0, 0);
            std::process::exit(i32::from(exit::report(&error)));
        }
        if !conveyor_connectors::decoder_running() {
            usual(panic);
        }
    }));
    let (args, mut more) = match settings::parse(join_kind_and_name(std::env::args_os())) {
        Ok(parsed) => parsed,
        Err(code) => return ExitCode::from(code),
    };
    let mut global = args.global.clone();
    let process = std::mem::take(&mut more.process);
    if process.events {
        events::turn_on();
        global.log_json = true;
    }
    if let Some(parent) = process.parent {
        std::thread::spawn(move || exit_after(parent));
    }
    logging::init(&global);
    crash::arm_from_environment();
    machine::watch(&Machine::here());
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    let runtime = runtime.worker_threads(2).thread_stack_size(conveyor_engine::STACK).enable_all().build();
    let runtime = match runtime {
        Ok(runtime) => runtime,
        Err(error) => {
            talk(format_args!("error: cannot start the runtime: {error}"));
            return ExitCode::from(1);
        }
    };
    let code = runtime.block_on(Box::pin(commands::execute(args, more, &registry)));
    // Readers of standard input and other blocking calls must not hold up the exit.
    conveyor_engine::shut_down(runtime);
    ExitCode::from(code)
}

/// Polls, since macOS has no signal for this, and the parent's other children may keep a pipe open.
fn exit_after(parent: u32) {
    while std::os::unix::process::parent_id() == parent {
        std::thread::sleep(std::time::Duration::from_millis(100));
    }
    talk(format_args!("error: process {parent} has ended, or is not the parent of this one"));
    std::process::exit(1);
}
