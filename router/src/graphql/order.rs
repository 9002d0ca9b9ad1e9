//! Puts the fields of a result into the order of the query. The library returns them as they complete.

use async_graphql::Value;
use async_graphql::indexmap::IndexMap;
use async_graphql::parser::types::{ExecutableDocument, Selection, SelectionSet};

/// What is selected below each field, by its name in the result.
type Fields<'a> = IndexMap<&'a str, Vec<&'a SelectionSet>>;

/// Orders the result of these selections. The document must be valid if there is a result.
pub(super) fn as_selected(value: &mut Value, sets: &[&SelectionSet], document: &ExecutableDocument) {
    match value {
        Value::List(items) => items.iter_mut().for_each(|item| as_selected(item, sets, document)),
        Value::Object(members) => {
            let mut fields = Fields::new();
            for set in sets {
                collect(set, document, &mut fields);
            }
            members.sort_by_cached_key(|name, _| fields.get_index_of(name.as_str()));
            for (name, member) in members {
                if let Some(below) = fields.get(name.as_str()) {
                    as_selected(member, below, document);
                }
            }
        }
        _ => {}
    }
}

fn collect<'a>(set: &'a SelectionSet, document: &'a ExecutableDocument, fields: &mut Fields<'a>) {
    for selection in &set.items {
        match &selection.node {
            Selection::Field(field) => {
                let name = field.node.response_key().node.as_str();
                fields.entry(name).or_default().push(&field.node.selection_set.node);
            }
            Selection::InlineFragment(inline) => collect(&inline.node.selection_set.node, document, fields),
            Selection::FragmentSpread(spread) => {
                if let Some(fragment) = document.fragments.get(&spread.node.fragment_name.node) {
                    collect(&fragment.node.selection_set.node, document, fields);
                }
            }
        }
    }
}
