//! Ownership of a pipeline's objects: every start claims them, and the first also does for its life.

use bytes::Bytes;
use conveyor_model::life::Holder;
use conveyor_model::{Incarnation, PipelineId, Result};
use serde::{Deserialize, Serialize};

use crate::objects::Created;
use crate::{Store, paths, store};

/// Format version of the ownership records.
const FORMAT: u32 = 1;

/// The life that owns a pipeline's folder.
#[derive(Serialize, Deserialize)]
struct Owner {
    format: u32,
    life: String,
}

/// A start of that life.
#[derive(Serialize, Deserialize)]
struct Started {
    format: u32,
    #[serde(flatten)]
    holder: Holder,
}

/// The newest start that claimed the folder. There is only an owner record if the first start crashed in
/// between.
pub(crate) async fn holder(store: &Store, pipeline: &PipelineId) -> Result<Option<Holder>> {
    if let Some((key, _)) = store.objects.list(&paths::starts(pipeline)).await?.pop()
        && let Some(bytes) = store.objects.get(&key).await?
    {
        return store.parse::<Started>("start", &key, &bytes, FORMAT).map(|s| Some(s.holder));
    }
    let key = paths::owner(pipeline);
    let Some(bytes) = store.objects.get(&key).await? else { return Ok(None) };
    let Owner { life, .. } = store.parse("pipeline's owner", &key, &bytes, FORMAT)?;
    Ok(Some(Holder { life, incarnation: Incarnation(0), start: String::new() }))
}

/// Claims the folder for a start, unless another life or a later start has it; returns the resulting holder.
pub(crate) async fn hold(store: &Store, pipeline: &PipelineId, by: &Holder) -> Result<Holder> {
    let key = paths::owner(pipeline);
    let owner = Owner { format: FORMAT, life: by.life.clone() };
    if store.objects.create(&key, store::to_json("pipeline's owner", &owner)?).await? == Created::Exists {
        let there: Option<Bytes> = store.objects.get(&key).await?;
        let there = there.map(|bytes| store.parse::<Owner>("pipeline's owner", &key, &bytes, FORMAT));
        if there.transpose()?.is_some_and(|there| there.life != by.life) {
            return Ok(holder(store, pipeline).await?.unwrap_or_else(|| by.clone()));
        }
    }
    let key = paths::start(pipeline, by.incarnation);
    let started = Started { format: FORMAT, holder: by.clone() };
    store.objects.create(&key, store::to_json("start", &started)?).await?;
    // The newest start wins, even if two started concurrently.
    let newest = holder(store, pipeline).await?.unwrap_or_else(|| by.clone());
    if newest == *by {
        for (older, _) in store.objects.list(&paths::starts(pipeline)).await? {
            if older < key {
                store.objects.delete(&older).await?;
            }
        }
    }
    Ok(newest)
}
