//! Reports a wait for the pipeline's store. Its client retries silently, so a call that takes long is a wait too.

use std::time::Duration;

use conveyor_model::facts::message::Remark;
use conveyor_model::waits::Waiting;
use conveyor_model::{Kind, Result};

/// Begins the reason of such a wait.
pub const REASON: &str = Remark::StoreUnanswered.text();
const SLOW: Duration = Duration::from_secs(10);

/// Awaits a call to the store. A wait that it begins lasts until a call succeeds.
pub async fn watch<T>(waiting: &Waiting, call: impl Future<Output = Result<T>>) -> Result<T> {
    let mut call = std::pin::pin!(call);
    let result = match tokio::time::timeout(SLOW, &mut call).await {
        Ok(result) => result,
        Err(_) => {
            waiting.begin(REASON);
            call.await
        }
    };
    match &result {
        Err(error) if error.kind() == Kind::Unavailable => waiting.begin(format_args!("{REASON}: {error}")),
        _ => waiting.end(),
    }
    result
}
