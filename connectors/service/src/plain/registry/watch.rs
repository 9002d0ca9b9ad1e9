//! `WatchServices`. Each watcher compares the registrations with what it has been told, so a slow one needs no queue.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::{self, BoxStream};
use tonic::Status;

use super::current;
use crate::plain::wire::registry::{EventType, RegisteredService, ServiceEvent, WatchServicesRequest};

/// Time between two comparisons.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// By `service_id`.
type Listing = BTreeMap<String, RegisteredService>;

/// An event for each matching service that is registered now, and then one for each change.
pub(super) fn events(request: WatchServicesRequest) -> BoxStream<'static, Result<ServiceEvent, Status>> {
    let batches = stream::unfold((request, Listing::new()), |(request, told)| async move {
        loop {
            let now = listing(&request);
            let events = changes(&told, &now);
            if !events.is_empty() {
                return Some((stream::iter(events), (request, now)));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    });
    batches.flatten().map(Ok).boxed()
}

fn listing(request: &WatchServicesRequest) -> Listing {
    let services = current();
    let wanted = services
        .iter()
        .filter(|(_, entry)| entry.is_of(request.type_filter()) && entry.has_labels(&request.label_selector));
    wanted.map(|(id, entry)| (id.clone(), entry.listed())).collect()
}

fn changes(before: &Listing, after: &Listing) -> Vec<ServiceEvent> {
    let event = |kind: EventType, service: &RegisteredService| ServiceEvent {
        event_type: kind.into(),
        service: Some(service.clone()),
    };
    let gone = before.iter().filter(|(id, _)| !after.contains_key(*id));
    let mut events: Vec<_> = gone.map(|(_, service)| event(EventType::Removed, service)).collect();
    for (id, new) in after {
        let Some(old) = before.get(id) else {
            events.push(event(EventType::Added, new));
            continue;
        };
        let exceeds = |one: &RegisteredService, other: &RegisteredService| {
            one.assigned_partitions
                .iter()
                .any(|partition| other.assigned_partitions.binary_search(partition).is_err())
        };
        let is_modified =
            old.identity != new.identity || old.endpoint != new.endpoint || old.metadata != new.metadata;
        let kinds = [
            (EventType::Modified, is_modified),
            (EventType::HealthChanged, old.health != new.health),
            (EventType::PartitionsRevoked, exceeds(old, new)),
            (EventType::PartitionsAssigned, exceeds(new, old)),
        ];
        events.extend(kinds.into_iter().filter(|(_, applies)| *applies).map(|(kind, _)| event(kind, new)));
    }
    events
}
