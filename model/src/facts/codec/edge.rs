//! Stores [`EdgeName`] as `FROM->TO[#NUMBER][#script|#dead-letters][#CAPACITY][#right|#partial]`, and [`FailedAt`] as a suffix.

use std::fmt;

use super::markers;
use crate::credit::Capacity;
use crate::facts::{EdgeName, EdgeRole, FailedAt};
use crate::plan::{Edge, Port};

const ARROW: &str = "->";

impl<'a> EdgeName<'a> {
    /// The name of the first main edge between the nodes with these names.
    pub fn new(from: &str, to: &str) -> Self {
        Self { link: format!("{from}{ARROW}{to}").into(), number: 1, capacity: None, role: EdgeRole::Main }
    }

    /// Decodes the name of an edge, as plans, metrics and tickets have it.
    pub fn parse(name: &'a str) -> Self {
        let mut parsed = Self { link: name.into(), number: 1, capacity: None, role: EdgeRole::Main };
        let mut rest = name;
        while let Some((before, tag)) = rest.rsplit_once('#') {
            if let Some(role) = decode_role(&rest[before.len()..]) {
                parsed.role = role;
            } else if let Some(capacity) = decode_capacity(tag) {
                parsed.capacity = Some(capacity);
            } else if let Ok(number @ 2..) = tag.parse::<usize>() {
                parsed.number = number;
            } else {
                break;
            }
            rest = before;
        }
        parsed.link = rest.into();
        parsed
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
}

impl fmt::Display for EdgeName<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.link)?;
        if self.number > 1 {
            write!(f, "#{}", self.number)?;
        }
        let capacity = self.capacity.map(|capacity| format!("#{}", capacity.tag())).unwrap_or_default();
        match self.role {
            EdgeRole::Main => f.write_str(&capacity),
            EdgeRole::Right => write!(f, "{capacity}{}", markers::RIGHT),
            EdgeRole::Partial => write!(f, "{capacity}{}", markers::PARTIAL),
            EdgeRole::DeadLetters => write!(f, "{}{capacity}", markers::DEAD_LETTERS),
            EdgeRole::ScriptOutput => write!(f, "{}{capacity}", markers::SCRIPT),
        }
    }
}

fn decode_role(suffix: &str) -> Option<EdgeRole> {
    match suffix {
        markers::RIGHT => Some(EdgeRole::Right),
        markers::PARTIAL => Some(EdgeRole::Partial),
        markers::DEAD_LETTERS => Some(EdgeRole::DeadLetters),
        markers::SCRIPT => Some(EdgeRole::ScriptOutput),
        _ => None,
    }
}

fn decode_capacity(tag: &str) -> Option<Capacity> {
    let number = |unit| tag.strip_suffix(unit)?.parse::<u64>().ok().filter(|number| *number > 0);
    number("-rows").map(Capacity::Rows).or_else(|| number("-bytes").map(Capacity::Bytes))
}

impl Capacity {
    /// Its stored form, which follows a `#` in the name of an edge.
    pub fn tag(self) -> String {
        match self {
            Self::Rows(rows) => format!("{rows}-rows"),
            Self::Bytes(bytes) => format!("{bytes}-bytes"),
        }
    }
}

impl Edge {
    /// What it carries.
    pub fn role(&self) -> EdgeRole {
        EdgeName::parse(&self.name).role
    }

    /// Whether it leads to the pipeline's `dlq.sink`.
    pub fn carries_dead_letters(&self) -> bool {
        self.role() == EdgeRole::DeadLetters
    }

    /// The limit of each channel that follows from its receiver's `capacity`.
    pub fn capacity(&self) -> Option<Capacity> {
        EdgeName::parse(&self.name).capacity
    }

    /// The input that it leads to.
    pub fn port(&self) -> Port {
        match self.role() {
            EdgeRole::Right => Port::Right,
            EdgeRole::Partial => Port::Partial,
            EdgeRole::Main | EdgeRole::DeadLetters | EdgeRole::ScriptOutput => Port::Main,
        }
    }

    /// The dead-letter name for rows whose edge condition raised an error; they still take all other matching
    /// edges. Older dead letters use the plain edge name, and their rows took no edge at all.
    pub fn branch(&self) -> String {
        FailedAt::Condition(&self.name).to_string()
    }
}

impl<'a> FailedAt<'a> {
    /// Decodes the operator id of a dead letter.
    pub fn parse(operator: &'a str) -> Self {
        if let Some(edge) = operator.strip_suffix(markers::BRANCH) {
            Self::Condition(edge)
        } else if let Some(join) = operator.strip_suffix(markers::RIGHT) {
            Self::RightInput(join)
        } else if let Some(join) = operator.strip_suffix(markers::EITHER_INPUT) {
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
            Self::EitherInput(join) => write!(f, "{join}{}", markers::EITHER_INPUT),
            Self::RightInput(join) => write!(f, "{join}{}", markers::RIGHT),
            Self::Condition(edge) => write!(f, "{edge}{}", markers::BRANCH),
        }
    }
}
