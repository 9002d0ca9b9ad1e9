//! Checks that a server's WAL continues a saved position. After a failover, an LSN alone does not show that.

use std::sync::Arc;

use conveyor_model::{Error, Result};
use serde::{Deserialize, Serialize};

use super::Progress;
use super::replication::{Replication, lsn_text, parse_lsn};
use crate::codes;
use crate::fault::{Refusal, malformed};
use crate::server::Server;

/// A branch of the WAL. Each promotion begins a new one.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(super) struct Timeline {
    id: u32,
    /// Where it left its parent, if known. Two standbys that are both promoted can choose the same id.
    start: Option<u64>,
}

/// A server's WAL.
pub(super) struct History {
    pub(super) system: String,
    pub(super) timeline: Timeline,
    /// The end of the WAL.
    pub(super) flushed: u64,
    /// The timeline's ancestors, each with the LSN at which it was left.
    ancestors: Vec<(Timeline, u64)>,
}

impl History {
    /// Opens a replication connection and reads the history of the server that it leads to.
    pub(super) async fn connect(server: &Arc<Server>) -> Result<(Replication, Self)> {
        let connect = async {
            let mut replication = Replication::open(server).await?;
            let history = Self::read(&mut replication).await?;
            Ok::<_, Error>((replication, history))
        };
        connect.await.map_err(|error| {
            // A pooler either rejects the request for replication, or ignores it and passes the commands on as SQL.
            let is_of_pooler =
                |refusal: &Refusal| refusal.reason.contains("startup parameter") || refusal.state == "42601";
            if !error.find_cause().is_some_and(is_of_pooler) {
                return error;
            }
            let cause = error.cause_text().unwrap_or_default();
            let message = "`url` leads to a connection pooler that does not pass replication on";
            Error::bad_input(codes::POSTGRES_NO_REPLICATION, message)
                .in_split(&server.place)
                .because(cause)
                .help("for `mode: changes`, set `url` to the host and port of PostgreSQL itself")
        })
    }

    /// The current history of a connection's server.
    pub(super) async fn read(replication: &mut Replication) -> Result<Self> {
        let [system, id, flushed] = replication.command("IDENTIFY_SYSTEM").await?;
        let id: u32 = id.parse().map_err(malformed)?;
        let file = if id > 1 { replication.timeline_history(id).await? } else { String::new() };
        Self::new(system, id, parse_lsn(&flushed)?, &file)
    }

    /// A history file has a line for each ancestor: its id, the LSN of the switch, and a reason.
    fn new(system: String, id: u32, flushed: u64, file: &str) -> Result<Self> {
        let (mut ancestors, mut start) = (Vec::new(), None);
        for mut words in file.lines().map(str::split_whitespace) {
            let Some(Ok(id)) = words.next().map(str::parse::<u32>) else { continue };
            let end = parse_lsn(words.next().unwrap_or_default())?;
            ancestors.push((Timeline { id, start: start.replace(end) }, end));
        }
        Ok(Self { system, timeline: Timeline { id, start }, flushed, ancestors })
    }

    /// Fails unless this WAL contains everything that was read up to a position.
    pub(super) fn check(&self, at: &Progress, server: &Server) -> Result<()> {
        let Some(why) = self.conflict(at) else { return Ok(()) };
        let message = format!("the saved position is not in this server's WAL: {why}");
        Err(Error::bad_input(codes::POSTGRES_OTHER_SERVER, message)
            .in_split(&server.place)
            .help("check `url`, or empty the targets and start a new snapshot with `--reset`"))
    }

    fn conflict(&self, at: &Progress) -> Option<String> {
        let other = || "it is another server, or was restored from a backup".to_owned();
        if at.system != self.system {
            return Some(other());
        }
        let is_saved = |known: &Timeline, saved: Timeline| {
            known.id == saved.id && known.start.zip(saved.start).is_none_or(|(one, other)| one == other)
        };
        let Some(saved) = at.timeline.filter(|saved| !is_saved(&self.timeline, *saved)) else {
            return (at.lsn > self.flushed).then(other);
        };
        match self.ancestors.iter().find(|(known, _)| is_saved(known, saved)) {
            // A position inside a transaction needs the commit record that starts at its LSN.
            Some((_, end)) if at.lsn + u64::from(at.skip > 0) <= *end => None,
            Some((_, end)) => Some(format!(
                "it was promoted or restored at {}, and timeline {} was read up to {}, so the targets may have \
                 changes that the server has lost",
                lsn_text(*end),
                saved.id,
                lsn_text(at.lsn)
            )),
            None => Some(format!(
                "its timeline {} does not descend from the timeline {} that was read",
                self.timeline.id, saved.id
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_position_continues_only_on_descendants_that_left_its_timeline_after_it() {
        let file = "1\t0/100\tno recovery target specified\n\n# comment\n2\t0/200\tat restore point \"a\"\n";
        let history = History::new("7".into(), 4, 0x300, file).unwrap();
        let continues = |timeline: Option<(u32, Option<u64>)>, lsn, skip| {
            let timeline = timeline.map(|(id, start)| Timeline { id, start });
            let at = Progress { system: "7".into(), timeline, lsn, skip, ..Progress::default() };
            history.conflict(&at).is_none()
        };
        assert!(continues(Some((1, None)), 0x100, 0) && continues(Some((2, Some(0x100))), 0x1ff, 3));
        assert!(continues(Some((4, Some(0x200))), 0x300, 0) && continues(None, 0x300, 0));
        assert!(!continues(Some((1, None)), 0x101, 0) && !continues(Some((1, None)), 0x100, 1));
        assert!(!continues(Some((4, Some(0x200))), 0x301, 0) && !continues(None, 0x301, 0));
        // Siblings, with another id and with the same.
        assert!(!continues(Some((3, Some(0x100))), 0x150, 0) && !continues(Some((4, Some(0x180))), 0x250, 0));
    }
}
