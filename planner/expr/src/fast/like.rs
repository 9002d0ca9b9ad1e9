//! `LIKE` with `%` inside its pattern, as a search for one piece after the other. The library compiles a regular expression for each batch.

use std::sync::Arc;

use arrow::array::{AsArray as _, BooleanArray};
use arrow_schema::{DataType, SchemaRef};
use datafusion_common::Result;
use datafusion_common::tree_node::{Transformed, TransformedResult as _, TreeNode as _};
use datafusion_physical_expr::PhysicalExpr;
use datafusion_physical_expr::expressions::{LikeExpr, Literal};
use memchr::memmem::Finder;

use super::kernel;

pub(super) fn rewrite(physical: Arc<dyn PhysicalExpr>, schema: &SchemaRef) -> Result<Arc<dyn PhysicalExpr>> {
    let replace = |node: Arc<dyn PhysicalExpr>| {
        if let Some(like) = node.downcast_ref::<LikeExpr>().filter(|like| !like.case_insensitive())
            && like.expr().data_type(schema)? == DataType::Utf8View
            && let Some(pattern) = like
                .pattern()
                .downcast_ref::<Literal>()
                .and_then(|text| Pattern::new(text.value().try_as_str()??))
        {
            let is_negated = like.negated();
            return kernel::replacing(&node, like.expr().clone(), schema, move |texts| {
                Ok(Arc::new(BooleanArray::from_unary(texts.as_string_view(), |text| {
                    pattern.matches(text) != is_negated
                })))
            })
            .map(Transformed::yes);
        }
        Ok(Transformed::no(node))
    };
    physical.transform_up(replace).data()
}

struct Pattern {
    prefix: String,
    pieces: Vec<Finder<'static>>,
    suffix: String,
}

impl Pattern {
    fn new(text: &str) -> Option<Self> {
        let mut pieces =
            (!text.contains(['_', '\\']) && text.trim_matches('%').contains('%')).then(|| text.split('%'))?;
        let (prefix, suffix) = (pieces.next()?.to_owned(), pieces.next_back()?.to_owned());
        Some(Self { prefix, pieces: pieces.map(|piece| Finder::new(piece).into_owned()).collect(), suffix })
    }

    fn matches(&self, text: &str) -> bool {
        let rest = if self.prefix.is_empty() { Some(text) } else { text.strip_prefix(&self.prefix) };
        let rest = rest.and_then(|rest| {
            self.pieces
                .iter()
                .try_fold(rest.as_bytes(), |rest, piece| rest.get(piece.find(rest)? + piece.needle().len()..))
        });
        rest.is_some_and(|rest| self.suffix.is_empty() || rest.ends_with(self.suffix.as_bytes()))
    }
}
