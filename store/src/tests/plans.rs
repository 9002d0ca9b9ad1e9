//! A plan keeps its reference until it is edited, also when the format changes.

use conveyor_model::facts::PlanKind;
use conveyor_model::level::NEWEST;

use super::*;

fn rebuild(format: u32) -> Plan {
    let mut plan = Plan { format, ..plan() };
    plan.facts.kind = PlanKind::Rebuild;
    plan
}

#[tokio::test]
async fn an_upgrade_is_no_edit() {
    let store = Store::new(memory());
    let released = store.put_plan(&rebuild(5)).await.unwrap();
    assert_eq!(store.get_plan(&released).await.unwrap(), rebuild(5));
    assert!(store.is_same_plan(Some(&released), &rebuild(NEWEST)).await.unwrap());
    assert_eq!(store.replace_plan(Some(&released), &rebuild(NEWEST)).await.unwrap(), released);

    let edited = Plan { checkpoint_interval_ms: 5, ..rebuild(NEWEST) };
    assert!(!store.is_same_plan(Some(&released), &edited).await.unwrap());
    let next = store.replace_plan(Some(&released), &edited).await.unwrap();
    assert_eq!(store.get_plan(&next).await.unwrap(), edited);
}

#[tokio::test]
async fn a_lost_plan_of_an_earlier_release_is_written_again_from_its_manifest() {
    let objects = memory();
    let store = Store::new(objects.clone());
    let released = store.put_plan(&rebuild(5)).await.unwrap();
    objects.delete(&released.key).await.unwrap();
    assert!(!store.is_same_plan(Some(&released), &plan()).await.unwrap());
    assert_eq!(store.replace_plan(Some(&released), &rebuild(NEWEST)).await.unwrap(), released);
    assert_eq!(store.get_plan(&released).await.unwrap(), rebuild(5));
}
