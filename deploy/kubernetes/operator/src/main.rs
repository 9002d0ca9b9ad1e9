//! `conveyor-operator`: the command line of the Kubernetes operator.

use std::io::Write as _;
use std::process::ExitCode;

use clap::Parser;
use conveyor_operator::Settings;
use tracing_subscriber::EnvFilter;

/// Runs Conveyor clusters and pipelines from Kubernetes resources
#[derive(Parser)]
#[command(version)]
enum Command {
    /// Runs the operator, with the pod's service account or KUBECONFIG
    Run(Settings),
    /// Prints the CustomResourceDefinitions
    Crds,
}

#[tokio::main(worker_threads = 2)]
async fn main() -> ExitCode {
    let filter = EnvFilter::try_from_default_env().unwrap_or_else(|_| EnvFilter::new("info"));
    tracing_subscriber::fmt().with_env_filter(filter).with_ansi(false).with_writer(std::io::stderr).init();
    let outcome = match Command::parse() {
        Command::Run(settings) => conveyor_operator::run(settings).await,
        Command::Crds => {
            let written = std::io::stdout().write_all(conveyor_operator::crds().as_bytes());
            return written.map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS);
        }
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::from(error.kind().exit_code())
        }
    }
}
