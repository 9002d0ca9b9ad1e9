//! The names of edges, and the operator ids of dead letters. Users see both, in plans, metrics and taps.

use std::borrow::Cow;
use std::fmt;

use serde::{Deserialize, Serialize};

const ARROW: &str = "->";
const RIGHT: &str = "#right";
const PARTIAL: &str = "#partial";
const DEAD_LETTERS: &str = "#dead-letters";
const EITHER_INPUT: &str = "#either";
const CONDITION: &str = ".when";

/// The name of an edge, taken apart. `Display` gives the name: `FROM->TO[#NUMBER][#right|#partial|#dead-letters]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EdgeName<'a> {
    /// The part that names the sender and the receiver.
    link: Cow<'a, str>,
    /// Counts, from 1, the edges from the same sender to the same input.
    pub number: usize,
    /// What the edge carries.
    pub role: EdgeRole,
}

impl<'a> EdgeName<'a> {
    /// The name of the first main edge between the nodes with these names.
    pub fn new(from: &str, to: &str) -> Self {
        Self { link: format!("{from}{ARROW}{to}").into(), number: 1, role: EdgeRole::Main }
    }

    /// Takes a name apart, for code that has only metrics or a ticket. In a plan, the role is a field of the edge.
    pub fn parse(name: &'a str) -> Self {
        let roles = [EdgeRole::Right, EdgeRole::Partial, EdgeRole::DeadLetters];
        let with_role = roles.into_iter().find_map(|role| Some((name.strip_suffix(role.suffix())?, role)));
        let (rest, role) = with_role.unwrap_or((name, EdgeRole::Main));
        let numbered =
            rest.rsplit_once('#').and_then(|(link, digits)| Some((link, digits.parse::<usize>().ok()?)));
        let (link, number) = numbered.filter(|(_, number)| *number > 1).unwrap_or((rest, 1));
        Self { link: link.into(), number, role }
    }

    /// The names of the sender and the receiver; `None` if the parsed text names no edge.
    pub fn ends(&self) -> Option<(&str, &str)> {
        self.link.split_once(ARROW)
    }

    /// This name between other nodes.
    #[must_use]
    pub fn with_ends(self, from: &str, to: &str) -> Self {
        Self { link: Self::new(from, to).link, ..self }
    }

    /// This name with another role.
    #[must_use]
    pub fn with_role(self, role: EdgeRole) -> Self {
        Self { role, ..self }
    }

    /// Whether this is the [`EdgeRole::Partial`] edge that accompanies `main`.
    pub fn accompanies(&self, main: &EdgeName<'_>) -> bool {
        self.role == EdgeRole::Partial && self.clone().with_role(EdgeRole::Main) == *main
    }
}

impl fmt::Display for EdgeName<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.link)?;
        if self.number > 1 {
            write!(f, "#{}", self.number)?;
        }
        f.write_str(self.role.suffix())
    }
}

/// What an edge carries.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EdgeRole {
    /// The only input of most nodes, and the left one of a `join`.
    #[default]
    Main,
    /// The right input of a `join`.
    Right,
    /// Rows for an `aggregate` that their sender has combined.
    Partial,
    /// The sender's dead letters, for the sink of `dlq.sink`.
    DeadLetters,
}

impl EdgeRole {
    fn suffix(self) -> &'static str {
        match self {
            Self::Main => "",
            Self::Right => RIGHT,
            Self::Partial => PARTIAL,
            Self::DeadLetters => DEAD_LETTERS,
        }
    }
}

/// Where a dead letter has failed. `Display` gives its operator id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum FailedAt<'a> {
    /// In the source, step or sink with this id.
    Stage(&'a str),
    /// In the join with this id, and a replay cannot tell at which input.
    EitherInput(&'a str),
    /// At the right input of the join with this id.
    RightInput(&'a str),
    /// In the condition of the edge with this name.
    Condition(&'a str),
}

impl<'a> FailedAt<'a> {
    /// Takes the operator id of a dead letter apart.
    pub fn parse(operator: &'a str) -> Self {
        if let Some(edge) = operator.strip_suffix(CONDITION) {
            Self::Condition(edge)
        } else if let Some(join) = operator.strip_suffix(RIGHT) {
            Self::RightInput(join)
        } else if let Some(join) = operator.strip_suffix(EITHER_INPUT) {
            Self::EitherInput(join)
        } else {
            Self::Stage(operator)
        }
    }
}

impl fmt::Display for FailedAt<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Stage(id) => f.write_str(id),
            Self::EitherInput(join) => write!(f, "{join}{EITHER_INPUT}"),
            Self::RightInput(join) => write!(f, "{join}{RIGHT}"),
            Self::Condition(edge) => write!(f, "{edge}{CONDITION}"),
        }
    }
}
