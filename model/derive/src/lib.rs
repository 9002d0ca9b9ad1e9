//! `#[derive(Settings)]`. The module `conveyor_model::settings` re-exports and documents it.

mod options;

use proc_macro2::TokenStream;
use quote::quote;
use syn::ext::IdentExt as _;
use syn::{Data, DataEnum, DataStruct, DeriveInput, Error, Field, Ident, Result, parse_macro_input};

use self::options::Options;

const STRUCT_OPTIONS: &str = "connector validate default operational";
const FIELD_OPTIONS: &str =
    "name default shown_default kind min max flatten only operational alters_rows inferred hidden skip";

/// Derives the table of settings, the parser and the defaults from a struct, or the allowed words from an enum.
#[proc_macro_derive(Settings, attributes(setting))]
pub fn derive_settings(input: proc_macro::TokenStream) -> proc_macro::TokenStream {
    let input = parse_macro_input!(input as DeriveInput);
    let items = match &input.data {
        Data::Struct(data) => derive_struct(&input, data),
        Data::Enum(data) => derive_enum(&input, data),
        Data::Union(_) => Err(Error::new_spanned(&input.ident, "expected a struct or an enum")),
    };
    let items = items.unwrap_or_else(Error::into_compile_error);
    quote!(const _: () = { use ::conveyor_model::{connector as __connector, settings as __settings}; #items };)
        .into()
}

fn derive_struct(input: &DeriveInput, data: &DataStruct) -> Result<TokenStream> {
    let (ty, options) = (&input.ident, Options::read(&input.attrs, STRUCT_OPTIONS)?);
    let (mut table, mut values) = (Vec::new(), Vec::new());
    for field in &data.fields {
        let ident =
            field.ident.as_ref().ok_or_else(|| Error::new_spanned(field, "expected a named field"))?;
        let (own, index) = (Options::read(&field.attrs, FIELD_OPTIONS)?, table.len());
        if own.has("skip") {
            values.push(quote!(#ident: Default::default()));
            continue;
        }
        table.push(table_entry(field, ident, &own, options.has("operational"))?);
        values.push(match own.has("default") {
            true => quote!(#ident: reader.read::<Option<_>>(#index)?.unwrap_or_default()),
            false => quote!(#ident: reader.read(#index)?),
        });
    }
    let default = options.has("default").then(|| {
        quote!(impl Default for #ty {
            fn default() -> Self {
                __settings::Setting::parse(&__settings::Value::Null).expect("every setting has a default")
            }
        })
    });
    let connector = connector_impl(ty, &options)?;
    Ok(quote! {
        impl __settings::Setting for #ty {
            const KIND: __connector::FieldKind = __connector::FieldKind::Object(&[]);
            const FIELDS: &'static [__settings::Field] = &[#(#table),*];

            fn parse(value: &__settings::Value) -> ::std::result::Result<Self, String> {
                let reader = __settings::Reader::new(Self::FIELDS, value)?;
                Ok(Self { #(#values),* })
            }
        }
        #default
        #connector
    })
}

/// The `Field` that describes one field of a struct.
fn table_entry(
    field: &Field,
    ident: &Ident,
    options: &Options,
    all_operational: bool,
) -> Result<TokenStream> {
    let [flatten, hidden, inferred] = ["flatten", "hidden", "inferred"].map(|flag| options.has(flag));
    let doc = &options.doc;
    if doc.is_empty() && !flatten && !hidden {
        return Err(Error::new_spanned(
            ident,
            "a setting needs a doc comment: it becomes its reference entry",
        ));
    }
    let name = options.name.clone().unwrap_or_else(|| camel_case(&ident.unraw().to_string()));
    let ty = &field.ty;
    let ty = quote!(<#ty as __settings::Setting>);
    let kind = match (&options.kind, options.min.as_ref(), options.max.as_ref()) {
        (Some(kind), None, None) => quote!({
            #[allow(unused_imports)]
            use __connector::FieldKind::*;
            #kind
        }),
        (Some(kind), ..) => return Err(Error::new_spanned(kind, "give either `kind` or `min` and `max`")),
        (None, None, None) => quote!(#ty::KIND),
        (None, min, max) => {
            let (min, max) = (optional(min), optional(max));
            quote!(__settings::bounded(#ty::KIND, #min, #max))
        }
    };
    let required = match options.default.is_some() || options.has("default") {
        true => quote!(false),
        false => quote!(#ty::REQUIRED),
    };
    let shown = options.default.as_deref().or(options.shown_default.as_deref());
    let shown = optional(shown.map(|text| if text.is_empty() { "\"\"" } else { text }));
    let default = optional(options.default.as_ref());
    let only = optional(options.only.as_ref().map(|role| quote!(__settings::Role::#role)));
    let operational = (all_operational || options.has("operational")) && !options.has("alters_rows");
    Ok(quote!(__settings::Field {
        spec: __connector::FieldSpec { name: #name, kind: #kind, required: #required, default: #shown, doc: #doc },
        default: #default,
        nested: #ty::FIELDS,
        only: #only,
        flatten: #flatten,
        hidden: #hidden,
        inferred: #inferred,
        operational: #operational,
    }))
}

fn connector_impl(ty: &Ident, options: &Options) -> Result<TokenStream> {
    let Options { connector, doc, validate, .. } = options;
    let Some(name) = connector else {
        let misplaced = |hook| Err(Error::new_spanned(hook, "`validate` needs `connector`"));
        return validate.as_ref().map_or_else(|| Ok(TokenStream::new()), misplaced);
    };
    if doc.is_empty() {
        return Err(Error::new_spanned(ty, "a doc comment is needed: it describes the connector to users"));
    }
    let validate = validate.as_ref().map(|hook| {
        quote!(fn after_parse(&mut self, written: &__settings::Value) -> ::conveyor_model::Result<()> {
            #hook(self, written)
        })
    });
    Ok(quote!(impl __settings::ConnectorSettings for #ty {
        const NAME: &'static str = #name;

        fn table(role: __settings::Role) -> &'static __settings::Table {
            static TABLES: [::std::sync::OnceLock<__settings::Table>; 3] = [const { ::std::sync::OnceLock::new() }; 3];
            TABLES[role as usize].get_or_init(|| __settings::Table::new::<Self>(#doc, role))
        }

        #validate
    }))
}

fn derive_enum(input: &DeriveInput, data: &DataEnum) -> Result<TokenStream> {
    let (ty, visibility) = (&input.ident, &input.vis);
    let variants: Vec<_> = data.variants.iter().map(|variant| &variant.ident).collect();
    let words = data.variants.iter().map(|variant| {
        let name = Options::read(&variant.attrs, "name")?.name;
        Ok(name.unwrap_or_else(|| kebab_case(&variant.ident.to_string())))
    });
    let words = words.collect::<Result<Vec<_>>>()?;
    Ok(quote! {
        impl #ty {
            /// The words that a manifest may use.
            #visibility const WORDS: &'static [&'static str] = &[#(#words),*];
        }

        impl __settings::Setting for #ty {
            const KIND: __connector::FieldKind = __connector::FieldKind::OneOf(Self::WORDS);

            fn parse(value: &__settings::Value) -> ::std::result::Result<Self, String> {
                match value.as_str() {
                    #(Some(#words) => Ok(#ty::#variants),)*
                    _ => Err(format!("expected one of {}", Self::WORDS.join(", "))),
                }
            }
        }
    })
}

fn optional(value: Option<impl quote::ToTokens>) -> TokenStream {
    value.map_or_else(|| quote!(None), |value| quote!(Some(#value)))
}

/// `retry_timeout` becomes `retryTimeout`.
fn camel_case(snake: &str) -> String {
    let mut words = snake.split('_');
    let mut name = words.next().unwrap_or_default().to_owned();
    for mut letters in words.map(str::chars) {
        name.extend(letters.next().map(|first| first.to_ascii_uppercase()).into_iter().chain(letters));
    }
    name
}

/// `AtLeastOnce` becomes `at-least-once`.
fn kebab_case(pascal: &str) -> String {
    let mut word = String::new();
    for letter in pascal.chars() {
        word.extend((letter.is_ascii_uppercase() && !word.is_empty()).then_some('-'));
        word.push(letter.to_ascii_lowercase());
    }
    word
}
