//! Counts dead letters by pipeline, step, code and life.

use conveyor_model::Result;
use conveyor_store::dlq::{Summary, Tally};

use super::{LetterLocation, all_eras, life_name};

/// Dead letters of one pipeline, step, code and life.
#[derive(Debug)]
pub struct Count {
    /// Which, how many, and when.
    pub summary: Summary,
    /// Rows awaiting replay, and rows replayed without failing again; unknown without a log.
    pub progress: Option<(u64, u64)>,
    /// The life's display name.
    pub life: String,
}

/// Counts the dead letters of all places.
pub async fn count(places: &[LetterLocation]) -> Result<Vec<Count>> {
    let mut all = Vec::new();
    for place in places {
        count_place(place, &mut all).await?;
    }
    Ok(all)
}

async fn count_place(place: &LetterLocation, all: &mut Vec<Count>) -> Result<()> {
    let files = place.files().await?;
    if files.is_empty() {
        return Ok(());
    }
    let found = match (&place.pipeline, &place.own) {
        (Some(pipeline), Some(own)) => {
            let eras = all_eras(&place.reader, pipeline, own).await?;
            let tallies = place.reader.tally(pipeline, files, &eras).await?;
            tallies
                .into_iter()
                .map(|Tally { summary, open, replayed }| (summary, Some((open, replayed))))
                .collect()
        }
        _ => place
            .reader
            .summary_of(files)
            .await?
            .into_iter()
            .map(|summary| (summary, None))
            .collect::<Vec<_>>(),
    };
    for (mut summary, progress) in found {
        let life = life_name(&summary.life, place.own.as_deref());
        // Dead letters from before the pipeline had a life id are also its own.
        if let Some(own) = place.own.as_ref().filter(|own| own.iter().any(|era| era.life == summary.life)) {
            summary.life.clone_from(&own[0].life);
        }
        match all.iter_mut().find(|known| known.summary.counted() == summary.counted()) {
            Some(known) => {
                known.summary.add(&summary);
                known.progress = known.progress.zip(progress).map(|(a, b)| (a.0 + b.0, a.1 + b.1));
            }
            None => all.push(Count { summary, progress, life }),
        }
    }
    Ok(())
}
