//! Reads `#[setting(…)]` attributes and doc comments.

use syn::meta::ParseNestedMeta;
use syn::{Attribute, Expr, ExprLit, Ident, Lit, LitStr, Meta, Result, Token};

/// The attributes of a struct, a field or a variant.
#[derive(Default)]
pub(crate) struct Options {
    /// The first paragraph of the doc comment, on one line.
    pub(crate) doc: String,
    pub(crate) name: Option<String>,
    pub(crate) connector: Option<String>,
    pub(crate) validate: Option<Expr>,
    pub(crate) default: Option<String>,
    pub(crate) shown_default: Option<String>,
    pub(crate) kind: Option<Expr>,
    pub(crate) min: Option<Expr>,
    pub(crate) max: Option<Expr>,
    pub(crate) only: Option<Ident>,
    pub(crate) since: Option<Expr>,
    pub(crate) formerly: Option<String>,
    pub(crate) planned: Option<Planned>,
    pub(crate) purpose: Option<Ident>,
    pub(crate) syntax: Option<Ident>,
    /// Options without a value.
    flags: Vec<Ident>,
}

impl Options {
    /// Refuses options that are not among `allowed`, which is separated by spaces.
    pub(crate) fn read(attributes: &[Attribute], allowed: &str) -> Result<Self> {
        let mut options = Self { doc: first_paragraph(attributes), ..Self::default() };
        for attribute in attributes.iter().filter(|attribute| attribute.path().is_ident("setting")) {
            attribute.parse_nested_meta(|meta| {
                let option = meta.path.require_ident()?;
                if !allowed.split(' ').any(|name| option == name) {
                    return Err(meta.error(format!("expected one of: {allowed}")));
                }
                let text = || meta.value()?.parse().and_then(literal_text).map(Some);
                match option.to_string().as_str() {
                    "name" => options.name = text()?,
                    "connector" => options.connector = text()?,
                    "default" if meta.input.peek(Token![=]) => options.default = text()?,
                    "shown_default" => options.shown_default = text()?,
                    "validate" => options.validate = Some(meta.value()?.parse()?),
                    "min" => options.min = Some(meta.value()?.parse()?),
                    "max" => options.max = Some(meta.value()?.parse()?),
                    "only" => options.only = Some(meta.value()?.parse()?),
                    "kind" => options.kind = Some(meta.value()?.parse()?),
                    "since" => options.since = Some(meta.value()?.parse()?),
                    "formerly" => options.formerly = text()?,
                    "edition2" => options.planned = Some(Planned::read(&meta)?),
                    "purpose" => options.purpose = Some(meta.value()?.parse()?),
                    "syntax" => options.syntax = Some(meta.value()?.parse()?),
                    _ => options.flags.push(option.clone()),
                }
                Ok(())
            })?;
        }
        Ok(options)
    }

    pub(crate) fn has(&self, flag: &str) -> bool {
        self.flags.iter().any(|given| given == flag)
    }
}

/// The contents of `edition2(…)`.
pub(crate) struct Planned {
    pub(crate) default: String,
    pub(crate) when: Option<Expr>,
}

impl Planned {
    fn read(list: &ParseNestedMeta<'_>) -> Result<Self> {
        let mut default = None;
        let mut when = None;
        list.parse_nested_meta(|meta| {
            match meta.path.require_ident()?.to_string().as_str() {
                "default" => default = Some(literal_text(meta.value()?.parse()?)?),
                "when" => when = Some(meta.value()?.parse()?),
                _ => return Err(meta.error("expected `default` or `when`")),
            }
            Ok(())
        })?;
        Ok(Self { default: default.ok_or_else(|| list.error("it needs `default = …`"))?, when })
    }
}

/// A literal as a manifest would have it.
fn literal_text(literal: Lit) -> Result<String> {
    match literal {
        Lit::Str(text) => Ok(text.value()),
        Lit::Int(number) => Ok(number.base10_digits().to_owned()),
        Lit::Float(number) => Ok(number.base10_digits().to_owned()),
        Lit::Bool(truth) => Ok(truth.value.to_string()),
        other => Err(syn::Error::new(other.span(), "expected a string, a number, `true` or `false`")),
    }
}

fn first_paragraph(attributes: &[Attribute]) -> String {
    let lines = attributes.iter().filter_map(|attribute| match &attribute.meta {
        Meta::NameValue(pair) if pair.path.is_ident("doc") => match &pair.value {
            Expr::Lit(ExprLit { lit: Lit::Str(line), .. }) => Some(LitStr::value(line).trim().to_owned()),
            _ => None,
        },
        _ => None,
    });
    lines.take_while(|line| !line.is_empty()).collect::<Vec<_>>().join(" ")
}
