//! An operation of the OpenAPI document as a top-level field.

use std::borrow::Cow;
use std::sync::Arc;

use async_graphql::Result;
use async_graphql::dynamic::{
    Field, FieldFuture, InputValue, ResolverContext, SubscriptionField, SubscriptionFieldFuture, TypeRef,
};
use axum::http::Request;
use axum::http::request::Builder;
use futures::stream;
use serde_json::Value;

use super::EVENT_STREAM;
use super::call::{Caller, encode, text};
use super::types::{Shape, Side, Types, camel, description, items, non_null_if};

/// The namespace of a path that is given none.
pub(super) const DEFAULT_NAMESPACE: &str = "default";

/// A route, with the types of its arguments and of its result.
pub(super) struct Operation {
    /// Its operation id.
    pub(super) id: String,
    pub(super) method: String,
    /// Whether it responds with server-sent events.
    pub(super) is_stream: bool,
    path: String,
    description: String,
    parameters: Vec<Parameter>,
    body: Option<(TypeRef, Shape)>,
    result: (TypeRef, Shape),
    /// Whether it responds with pages. The field returns the items of all.
    is_paged: bool,
}

struct Parameter {
    /// Its name in REST.
    name: String,
    place: ParameterLocation,
    of: TypeRef,
    default: Option<&'static str>,
    description: String,
}

#[derive(PartialEq, Eq)]
enum ParameterLocation {
    Path,
    Query,
    Header,
}

impl Operation {
    pub(super) fn new(method: &str, path: &str, described: &Value, types: &mut Types<'_>) -> Self {
        let id = text(&described["operationId"]);
        let name = id[..1].to_uppercase() + &id[1..];
        let (paging, parameters): (Vec<&Value>, Vec<&Value>) = items(&described["parameters"])
            .partition(|it| it["name"] == "page_size" || it["name"] == "page_token");
        let mut responses = described["responses"].as_object().into_iter().flatten();
        let (_, success) =
            responses.find(|(status, _)| status.starts_with('2')).expect("a route can succeed");
        let events = success["content"].get(EVENT_STREAM);
        let result = match events.or(success["content"].get("application/json")) {
            None => (TypeRef::named(TypeRef::BOOLEAN), Shape::Leaf),
            Some(content) if paging.is_empty() => types.of(&content["schema"], &name, Side::Output),
            Some(content) => types.items_of(&content["schema"]),
        };
        let body = described["requestBody"]["content"].get("application/json");
        let summary = text(&described["summary"]).replace('\n', " ");
        Self {
            method: method.to_uppercase(),
            is_stream: events.is_some(),
            path: path.to_owned(),
            description: format!("{summary} {}", description(described)).trim_end().to_owned(),
            parameters: parameters.into_iter().map(|it| Parameter::new(it, &name, types)).collect(),
            body: body.map(|content| types.of(&content["schema"], &name, Side::Input)),
            result,
            is_paged: !paging.is_empty(),
            id,
        }
    }

    /// A field of `Query` or `Mutation`.
    pub(super) fn field(self: &Arc<Self>, name: &str) -> Field {
        let this = self.clone();
        let field = Field::new(name, self.result.0.clone(), move |context| {
            let this = this.clone();
            FieldFuture::new(async move {
                let answer = this.call(&context).await;
                Ok(this.result.1.output(or_null(&context, answer)))
            })
        });
        self.arguments().fold(field.description(&self.description), Field::argument)
    }

    /// A field of `Subscription`. It gives one result for each execution.
    pub(super) fn subscription(self: &Arc<Self>, name: &str) -> SubscriptionField {
        let this = self.clone();
        let field = SubscriptionField::new(name, non_null_if(true, self.result.0.clone()), move |context| {
            let this = this.clone();
            SubscriptionFieldFuture::new(async move {
                let answer = this.call(&context).await?;
                Ok(stream::iter(this.result.1.output(Cow::Owned(answer)).map(Ok)))
            })
        });
        let description = format!("The current `{}`, every {:?}.", self.result.0, super::PERIOD);
        self.arguments().fold(field.description(description), SubscriptionField::argument)
    }

    fn arguments(&self) -> impl Iterator<Item = InputValue> {
        let parameters = self.parameters.iter().map(|it| {
            let argument = InputValue::new(camel(&it.name), it.of.clone()).description(&it.description);
            it.default.into_iter().fold(argument, InputValue::default_value)
        });
        parameters
            .chain(self.body.iter().map(|(of, _)| InputValue::new("input", non_null_if(true, of.clone()))))
    }

    async fn call(&self, context: &ResolverContext<'_>) -> Result<Value> {
        let caller = context.data::<Caller>()?;
        if !self.is_paged {
            let body = self.body.as_ref().and_then(|(_, shape)| shape.argument(context, "input"));
            return caller.send(self.request(context, Vec::new()), body.as_ref()).await;
        }
        let (mut all, mut token) = (Vec::new(), None);
        loop {
            let paging = token.into_iter().chain(["page_size=1000".to_owned()]).collect();
            let mut page = caller.send(self.request(context, paging), None).await?;
            if let Value::Array(items) = page["items"].take() {
                all.extend(items);
            }
            token = page["nextPageToken"].as_str().map(|next| format!("page_token={next}"));
            if token.is_none() {
                return Ok(Value::Array(all));
            }
        }
    }

    fn request(&self, context: &ResolverContext<'_>, mut query: Vec<String>) -> Builder {
        let (mut request, mut path) = (Request::builder().method(self.method.as_str()), self.path.clone());
        for Parameter { name, place, default, .. } in &self.parameters {
            let Some(value) = Shape::Leaf.argument(context, &camel(name)).or(default.map(Value::from)) else {
                continue;
            };
            match place {
                ParameterLocation::Path => path = path.replace(&format!("{{{name}}}"), &encode(&value)),
                ParameterLocation::Query => query.push(format!("{name}={}", encode(&value))),
                ParameterLocation::Header => request = request.header(name, text(&value)),
            }
        }
        request.uri(format!("{path}?{}", query.join("&")))
    }
}

impl Parameter {
    fn new(described: &Value, operation: &str, types: &mut Types<'_>) -> Self {
        let name = text(&described["name"]);
        let place = match described["in"].as_str() {
            Some("path") => ParameterLocation::Path,
            Some("header") => ParameterLocation::Header,
            _ => ParameterLocation::Query,
        };
        let of = match place {
            // A version or `*`: `ID` accepts both numbers and strings.
            ParameterLocation::Header => TypeRef::named(TypeRef::ID),
            _ => types.of(&described["schema"], &camel(&format!("{operation}_{name}")), Side::Input).0,
        };
        let default = (place == ParameterLocation::Path && name == "namespace").then_some(DEFAULT_NAMESPACE);
        let of = non_null_if(described["required"] == true && default.is_none(), of);
        Self { name, place, of, default, description: description(described) }
    }
}

/// The answer for a field, or null after reporting its error. The library would leave out the field and the error's path.
pub(super) fn or_null(context: &ResolverContext<'_>, answer: Result<Value>) -> Cow<'static, Value> {
    Cow::Owned(answer.unwrap_or_else(|error| {
        context.add_error(context.set_error_path(error.into_server_error(context.item.pos)));
        Value::Null
    }))
}
