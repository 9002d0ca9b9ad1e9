//! `use`: a placeholder for the steps of a Transform, which replace it when names are resolved.

use super::prelude::*;

pub(super) const KIND: StepKind = StepKind::fixed::<Use>(key("use", Shape::Name, "A Transform."));

#[derive(Debug)]
pub(super) struct Use(Located<String>);

impl Definition for Use {
    fn read(_: &mut Checker<'_>, node: &Node) -> Option<Self> {
        located(node).map(Self)
    }

    fn identity(&self) -> Vec<&str> {
        vec![&self.0.value]
    }

    fn check(&self, _: &mut Context<'_>) -> Option<Op> {
        None
    }

    fn link(&self) -> Link<'_> {
        Link::Transform(&self.0)
    }
}
