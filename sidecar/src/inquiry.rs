//! Answers the routers' inquiries about users' services and about rows, and limits which processes may be started.

mod slow;

use std::sync::Arc;
use std::time::SystemTime;

use conveyor_model::connector::Registry;
use conveyor_model::service::ServiceRef;
use conveyor_model::{Error, Positions, Result};
use conveyor_proto::inquiry::{Request, SourceAnswer};
use conveyor_proto::v1;

pub(crate) use self::slow::SlowInquiries;
use crate::codes;
use crate::config::ServicePolicy;
use crate::host::Host;

impl ServicePolicy {
    /// Removes the connectors that would start a process that is not allowed, so that no plan can open them.
    pub(crate) fn restrict(self, registry: &mut Registry) {
        registry.sources.retain(|_, source| self.allows(source.descriptor().abilities.process.as_ref()));
        registry.sinks.retain(|_, sink| self.allows(sink.descriptor().abilities.process.as_ref()));
        registry.lookups.retain(|_, lookup| self.allows(lookup.descriptor().abilities.process.as_ref()));
    }

    fn allows(self, service: Option<&ServiceRef>) -> bool {
        match service {
            Some(ServiceRef::Process { arbitrary }) => self.allow_python && !arbitrary,
            _ => true,
        }
    }

    /// The connector, unless it is missing or its settings name a process that is not allowed.
    fn permit<C>(
        self,
        name: &str,
        connector: Option<C>,
        service: impl Fn(&C) -> Option<ServiceRef>,
    ) -> Result<C> {
        let allowed = |connector: &C| self.allows(service(connector).as_ref());
        connector.filter(allowed).ok_or_else(|| {
            Error::bad_input(codes::CONNECTOR_NOT_ALLOWED, format!("the sidecar lacks the connector `{name}`, or may not use it"))
                .help("`python` needs a sidecar with --allow-python, and `command` works only under `conveyorctl run`")
        })
    }
}

/// Answers a router's inquiry.
pub(crate) async fn answer(host: Arc<Host>, inquiry: v1::Inquiry) -> v1::InquiryReply {
    let answer = if inquiry.connector.is_empty() {
        host.rows.answer(inquiry.request).await
    } else {
        let key = (inquiry.connector.clone(), inquiry.request.clone(), modified(&inquiry));
        let (asker, inquiry) = (host.clone(), inquiry.clone());
        host.slow
            .answer(key, async move { ask(&asker.components.registry, asker.policy, &inquiry).await })
            .await
    };
    let reply = match answer {
        Ok(answer) => v1::reply::Reply::Answer(answer),
        Err(error) => v1::reply::Reply::Error((&error).into()),
    };
    v1::InquiryReply { id: inquiry.id, reply: Some(v1::Reply { reply: Some(reply) }) }
}

/// When a file that the settings name, such as a script, was last changed.
fn modified(inquiry: &v1::Inquiry) -> Option<SystemTime> {
    let config = match serde_json::from_slice(&inquiry.request).ok()? {
        Request::Source(request) => request.config,
        Request::Transform(request) => request.config,
        Request::Lookup(request) => request.config,
        Request::Sink(request) => request.config,
    };
    let named = config.as_object()?.values().filter_map(|value| std::fs::metadata(value.as_str()?).ok());
    named.filter(std::fs::Metadata::is_file).filter_map(|file| file.modified().ok()).max()
}

async fn ask(registry: &Registry, policy: ServicePolicy, inquiry: &v1::Inquiry) -> Result<Vec<u8>> {
    let request: Request = serde_json::from_slice(&inquiry.request).map_err(|e| {
        Error::runtime(codes::INQUIRY_MALFORMED, "a router's inquiry about a service cannot be read")
            .because(e)
            .help("install the routers' release on the sidecars")
    })?;
    let name = inquiry.connector.as_str();
    let answer = match request {
        Request::Source(request) => {
            let source = policy.permit(name, registry.sources.get(name), |c| c.service(&request.config))?;
            serde_json::to_vec(&SourceAnswer(source.examine(&request, &Positions::new()).await?))
        }
        Request::Transform(request) => {
            let transform = policy.permit(name, registry.transform(name), |c| c.service(&request.config))?;
            serde_json::to_vec(&transform.describe(&request).await?)
        }
        Request::Lookup(request) => {
            let lookup = policy.permit(name, registry.lookups.get(name), |c| c.service(&request.config))?;
            serde_json::to_vec(&lookup.examine(&request).await?)
        }
        Request::Sink(request) => {
            let sink = policy.permit(name, registry.sinks.get(name), |c| c.service(&request.config))?;
            serde_json::to_vec(&sink.describe(&request).await?)
        }
    };
    Ok(answer.expect("answers are JSON with text keys"))
}

#[cfg(test)]
mod tests {
    use conveyor_model::lookup::LookupRequest;
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn python_needs_the_flag_and_a_command_is_never_started() {
        for allow_python in [false, true] {
            let mut registry = conveyor_connectors::registry();
            ServicePolicy { allow_python, only_services: false }.restrict(&mut registry);
            let roles = |name: &str| {
                let Registry { sources, sinks, lookups } = &registry;
                [
                    sources.contains_key(name),
                    sinks.contains_key(name),
                    lookups.contains_key(name),
                    registry.transform(name).is_some(),
                ]
            };
            assert_eq!(["grpc", "python", "command"].map(roles), [[true; 4], [allow_python; 4], [false; 4]]);
        }
        // A connector of any name is refused by what its settings name.
        let python = json!({"file": "none.py", "function": "f"});
        for (connector, config, allow_python) in
            [("python", python, false), ("command", json!({"run": ["true"]}), true)]
        {
            let request =
                LookupRequest { name: "l".into(), config, declared: Vec::new(), projection: Vec::new() };
            let request = serde_json::to_vec(&Request::Lookup(request)).unwrap();
            let inquiry = v1::Inquiry { id: 1, connector: connector.into(), request };
            let policy = ServicePolicy { allow_python, only_services: false };
            let refused = ask(&conveyor_connectors::registry(), policy, &inquiry).await.unwrap_err();
            assert_eq!(refused.code(), "connector-not-allowed");
        }
    }
}
