//! The names of edges up to plan format 6: `FROM->TO[#NUMBER][#script|#dead-letters][#CAPACITY][#right|#partial]`.

use conveyor_model::credit::Capacity;
use conveyor_model::facts::{EdgeName, EdgeRole};

const SCRIPT: &str = "script";

/// An edge's name with the facts that later formats have as fields.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct MarkedName {
    /// The current name.
    pub(crate) name: String,
    pub(crate) capacity: Option<Capacity>,
    /// The edge leads into a sink of an SQL script.
    pub(crate) is_script_output: bool,
}

impl MarkedName {
    pub(crate) fn parse(stored: &str) -> Self {
        let mut pieces = stored.split('#');
        let link = pieces.next().unwrap_or_default();
        let mut marked = Self { name: link.to_owned(), capacity: None, is_script_output: false };
        for tag in pieces {
            if tag == SCRIPT {
                marked.is_script_output = true;
            } else if let Some(capacity) = parse_capacity(tag) {
                marked.capacity = Some(capacity);
            } else {
                marked.name.extend(["#", tag]);
            }
        }
        marked
    }

    pub(crate) fn text(&self) -> String {
        let name = EdgeName::parse(&self.name);
        let main = name.clone().with_role(EdgeRole::Main).to_string();
        let role = self.name.strip_prefix(&main).unwrap_or_default();
        let script = if self.is_script_output { format!("#{SCRIPT}") } else { String::new() };
        let capacity = match self.capacity {
            Some(Capacity::Rows(rows)) => format!("#{rows}-rows"),
            Some(Capacity::Bytes(bytes)) => format!("#{bytes}-bytes"),
            None => String::new(),
        };
        match name.role {
            EdgeRole::Main | EdgeRole::DeadLetters => format!("{main}{script}{role}{capacity}"),
            EdgeRole::Right | EdgeRole::Partial => format!("{main}{capacity}{role}"),
        }
    }
}

fn parse_capacity(tag: &str) -> Option<Capacity> {
    let number = |unit| tag.strip_suffix(unit)?.parse::<u64>().ok().filter(|number| *number > 0);
    number("-rows").map(Capacity::Rows).or_else(|| number("-bytes").map(Capacity::Bytes))
}

/// The current name of an edge that any release has named, as in the operator id of a dead letter.
pub fn current(stored: &str) -> String {
    MarkedName::parse(stored).name
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_have_their_released_forms() {
        for (stored, name, capacity, is_script_output) in [
            ("a->b", "a->b", None, false),
            ("a->b#2#100-rows#right", "a->b#2#right", Some(Capacity::Rows(100)), false),
            ("a->b#4096-bytes#partial", "a->b#partial", Some(Capacity::Bytes(4096)), false),
            ("a->b#dead-letters", "a->b#dead-letters", None, false),
            ("a->b#dead-letters#5-rows", "a->b#dead-letters", Some(Capacity::Rows(5)), false),
            ("a->b#3#script", "a->b#3", None, true),
            ("a->b#script#7-rows", "a->b", Some(Capacity::Rows(7)), true),
        ] {
            let marked = MarkedName { name: name.to_owned(), capacity, is_script_output };
            assert_eq!(MarkedName::parse(stored), marked);
            assert_eq!(marked.text(), stored);
        }
    }
}
