//! `#[derive(Settings)]`. The module `conveyor_model::settings` re-exports and documents it.

mod options;

use proc_macro2::TokenStream;
use quote::quote;
use syn::ext::IdentExt as _;
use syn::{Data, DataEnum, DataStruct, DeriveInput, Error, Field, Ident, Result, parse_macro_input};

use self::options::{Options, Planned};

const STRUCT_OPTIONS: &str = "connector validate default operational since";
const FIELD_OPTIONS: &str = "name default shown_default kind min max flatten only operational alters_rows \
    inferred hidden skip since formerly edition2 purpose syntax";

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
    let ty = &input.ident;
    let options = Options::read(&input.attrs, STRUCT_OPTIONS)?;
    let mut table = Vec::new();
    let mut declarations = Vec::new();
    let mut values = Vec::new();
    for field in &data.fields {
        let ident =
            field.ident.as_ref().ok_or_else(|| Error::new_spanned(field, "expected a named field"))?;
        let own = Options::read(&field.attrs, FIELD_OPTIONS)?;
        let index = table.len();
        if own.has("skip") {
            values.push(quote!(#ident: Default::default()));
            continue;
        }
        table.push(table_entry(field, ident, &own, options.has("operational"))?);
        declarations.push(declaration(field, index, &own)?);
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

            fn declare_fields(__described: &mut [__connector::SettingInfo]) {
                #(#declarations)*
            }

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
    let shown = options.shown_default.as_deref().or(options.default.as_deref());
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

/// The statement that writes the attributes of a field into its `SettingInfo`.
fn declaration(field: &Field, index: usize, options: &Options) -> Result<TokenStream> {
    let ty = &field.ty;
    let ty = quote!(<#ty as __settings::Setting>);
    let entry = quote!(<Self as __settings::Setting>::FIELDS[#index]);
    let since = options.since.iter();
    let formerly = options.formerly.iter();
    let purpose = options.purpose.iter();
    let syntax = options.syntax.iter();
    let planned = options.planned.iter().map(|planned| planned_default(&entry, planned));
    let assignments = quote! {
        #(setting.formerly = Some(#formerly);)*
        #(setting.purpose = Some(__connector::Purpose::#purpose);)*
        #(setting.syntax = Some(__connector::Syntax::#syntax);)*
        #(setting.planned_default = Some(#planned);)*
    };
    if options.has("flatten") {
        if !assignments.is_empty() {
            return Err(Error::new_spanned(field, "put these options on the fields of the flattened struct"));
        }
        return Ok(quote! {
            #ty::declare_fields(__described);
            #(#entry.flattened_since(#since, __described);)*
        });
    }
    if options.has("hidden") && (options.since.is_some() || !assignments.is_empty()) {
        return Err(Error::new_spanned(field, "a hidden setting is not part of the descriptor"));
    }
    Ok(quote! {
        if let Some(setting) = #entry.described_in(__described) {
            #(setting.since = #since;)*
            #assignments
            setting.added_words = #ty::ADDED_WORDS;
            #ty::declare_fields(&mut setting.nested);
        }
    })
}

fn planned_default(entry: &TokenStream, planned: &Planned) -> TokenStream {
    let default = &planned.default;
    let when = planned.when.iter();
    quote!({
        let mut planned = #entry.planned_default(#default);
        #(planned.when = #when;)*
        planned
    })
}

fn connector_impl(ty: &Ident, options: &Options) -> Result<TokenStream> {
    let Options { connector, doc, validate, since, .. } = options;
    let Some(name) = connector else {
        let misplaced = |option| Err(Error::new_spanned(option, "this option needs `connector`"));
        return validate.as_ref().or(since.as_ref()).map_or_else(|| Ok(TokenStream::new()), misplaced);
    };
    if doc.is_empty() {
        return Err(Error::new_spanned(ty, "a doc comment is needed: it describes the connector to users"));
    }
    let validate = validate.as_ref().map(|hook| {
        quote!(fn after_parse(&mut self, written: &__settings::Value) -> ::conveyor_model::Result<()> {
            #hook(self, written)
        })
    });
    let since = optional(since.as_ref());
    Ok(quote!(impl __settings::ConnectorSettings for #ty {
        const NAME: &'static str = #name;
        const SINCE: Option<u32> = #since;

        fn table(role: __settings::Role) -> &'static __settings::Table {
            static TABLES: [::std::sync::OnceLock<__settings::Table>; 3] = [const { ::std::sync::OnceLock::new() }; 3];
            TABLES[role as usize].get_or_init(|| __settings::Table::new::<Self>(#doc, role))
        }

        #validate
    }))
}

fn derive_enum(input: &DeriveInput, data: &DataEnum) -> Result<TokenStream> {
    let ty = &input.ident;
    let visibility = &input.vis;
    let variants: Vec<_> = data.variants.iter().map(|variant| &variant.ident).collect();
    let mut words = Vec::new();
    let mut added_words = Vec::new();
    for variant in &data.variants {
        let options = Options::read(&variant.attrs, "name since")?;
        let word = options.name.unwrap_or_else(|| kebab_case(&variant.ident.to_string()));
        added_words.extend(options.since.map(|since| quote!((#word, #since))));
        words.push(word);
    }
    Ok(quote! {
        impl #ty {
            /// The words that a manifest may use.
            #visibility const WORDS: &'static [&'static str] = &[#(#words),*];
        }

        impl __settings::Setting for #ty {
            const KIND: __connector::FieldKind = __connector::FieldKind::OneOf(Self::WORDS);
            const ADDED_WORDS: &'static [(&'static str, u32)] = &[#(#added_words),*];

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
