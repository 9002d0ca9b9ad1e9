//! `mask`: masks personal data. Null stays null; a masked value never reaches an error or a log.

use std::sync::Arc;

use arrow::array::{
    Array, ArrayRef, AsArray, StringViewArray, StringViewBuilder, make_array, new_null_array,
};
use arrow::compute::{CastOptions, can_cast_types, cast_with_options};
use arrow::datatypes::DataType;
use conveyor_model::mask::{MaskTarget, Masks, masked_type, with_member};
use conveyor_model::step::{MaskMethod, Step};
use conveyor_model::{Batch, Error, Result};
use hmac::{Hmac, KeyInit, Mac};
use sha2::{Digest, Sha256};

use super::layout::{Layout, column_index, kernel, no_such_column};
use crate::codes;
use crate::operator::{BuildContext, Emitter, Operator};

/// Characters of a token after its prefix: 132 bits of the HMAC.
const TOKEN_CHARS: usize = 22;
/// The alphabet of URL-safe base64 (RFC 4648, section 5).
const URL_SAFE: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";

struct Column {
    index: usize,
    /// The whole column, or some of its members.
    targets: Vec<MaskTarget>,
}

/// Masks columns one by one, without state.
pub(super) struct Mask {
    columns: Vec<Column>,
    digest: Keyed,
    layout: Layout,
}

impl Mask {
    /// The operator of `step`. The key is resolved here and lives in this operator only.
    /// Fails with `mask-key-missing` if `tokenize` has no key; `mask-type` if a column has no text form; what resolving the key says.
    pub(super) fn new(step: &Step, masks: Masks, context: &BuildContext<'_>) -> Result<Self> {
        let key =
            masks.key.map(|key| context.secrets.resolve(&key)).transpose().map_err(|e| e.at(&step.name))?;
        let digest = Keyed::new(key.as_deref());
        let (mut made, mut parts) = (Vec::new(), Vec::<Column>::new());
        for target in masks.targets {
            let index = column_index(step, &target.column)?;
            let at = parts.iter().position(|part| part.index == index).unwrap_or(parts.len());
            if at == parts.len() {
                made.push((target.column.clone(), step.input.field(index).data_type().clone()));
                parts.push(Column { index, targets: Vec::new() });
            }
            let mut checked = Ok(());
            let mut masked = |from: &DataType| {
                checked = check(step, &target, from, &digest);
                masked_type(&target.method, from)
            };
            made[at].1 = match target.path.as_slice() {
                [] => masked(&made[at].1),
                path => with_member(&made[at].1, path, &mut masked)
                    .ok_or_else(|| no_such_column(step, &target.name()))?,
            };
            checked?;
            parts[at].targets.push(target);
        }
        Ok(Self { columns: parts, digest, layout: Layout::new(step, &made)? })
    }
}

/// Masks one column as a `mask` step with this key does.
///
/// # Errors
/// If the values lack the target's member, or have no text form.
pub fn mask_values(values: &ArrayRef, target: &MaskTarget, key: Option<&[u8]>) -> Result<ArrayRef> {
    if with_member(values.data_type(), &target.path, &mut |member| member.clone()).is_none() {
        return Err(Error::bad_input(codes::MASK_TYPE, format!("there is no `{}` to mask", target.name())));
    }
    Keyed::new(key).hide_all(values, std::slice::from_ref(target))
}

/// Whether a text has the form of a result of `hash` or `tokenize`.
pub fn is_digest(text: &str, method: &MaskMethod) -> bool {
    match method {
        MaskMethod::Hash => text.len() == 64 && text.bytes().all(|byte| byte.is_ascii_hexdigit()),
        MaskMethod::Tokenize => text.strip_prefix("tok_").is_some_and(|rest| rest.len() == TOKEN_CHARS),
        MaskMethod::Redact { .. } | MaskMethod::Partial { .. } | MaskMethod::Nullify => false,
    }
}

impl Keyed {
    fn hide_all(&self, values: &ArrayRef, targets: &[MaskTarget]) -> Result<ArrayRef> {
        targets.iter().try_fold(values.clone(), |values, target| match target.path.as_slice() {
            [] => self.hide(&values, &target.method),
            path => self.hide_member(&values, path, &target.method),
        })
    }

    /// Masks the member at `path`, in every element of the lists on the way.
    fn hide_member(&self, values: &ArrayRef, path: &[String], method: &MaskMethod) -> Result<ArrayRef> {
        let data = values.to_data();
        let mut children = data.child_data().to_vec();
        let mut enter = |child: usize, path: &[String]| {
            self.hide_member(&make_array(children[child].clone()), path, method)
                .map(|masked| children[child] = masked.to_data())
        };
        match (values.data_type(), path) {
            (DataType::List(_) | DataType::LargeList(_) | DataType::FixedSizeList(..), _) => enter(0, path)?,
            (DataType::Struct(fields), [name, rest @ ..]) => {
                (0..fields.len())
                    .filter(|&at| fields[at].name() == name)
                    .try_for_each(|at| enter(at, rest))?;
            }
            _ => return self.hide(values, method),
        }
        let masked = with_member(values.data_type(), path, &mut |member| masked_type(method, member));
        let masked = masked.expect("the member was found when the operator was built");
        data.into_builder().data_type(masked).child_data(children).build().map(make_array).map_err(kernel)
    }

    fn hide(&self, values: &ArrayRef, method: &MaskMethod) -> Result<ArrayRef> {
        Ok(match method {
            MaskMethod::Nullify => new_null_array(values.data_type(), values.len()),
            MaskMethod::Redact { with } if is_text(values.data_type()) => redact(values, with),
            MaskMethod::Redact { .. } => new_null_array(values.data_type(), values.len()),
            MaskMethod::Partial { keep } => map_text(&as_text(values)?, |text, to| partial(text, *keep, to)),
            MaskMethod::Hash => self.digests(values, hex)?,
            MaskMethod::Tokenize => self.digests(values, token)?,
        })
    }

    /// Maps each value to a string derived from its digest.
    fn digests(&self, values: &ArrayRef, write: impl Fn(&[u8; 32], &mut String)) -> Result<ArrayRef> {
        Ok(map_text(&as_text(values)?, |text, to| write(&self.of(text.as_bytes()), to)))
    }
}

impl Operator for Mask {
    fn on_batch(&mut self, batch: Batch, out: &mut Emitter) -> Result<()> {
        let made = self
            .columns
            .iter()
            .map(|c| self.digest.hide_all(batch.rows().column(c.index), &c.targets))
            .collect::<Result<Vec<_>>>()?;
        let rows = self.layout.assemble(batch.rows(), &made)?;
        out.emit(batch.with_rows(rows));
        Ok(())
    }
}

/// SHA-256, keyed where the step has a key.
pub(super) enum Keyed {
    Plain,
    Hmac(Box<Hmac<Sha256>>),
}

impl Keyed {
    /// Masks one text with `partial`, `hash` or `tokenize`. The other methods give `None`.
    pub(super) fn hide_text(&self, text: &str, method: &MaskMethod) -> Option<String> {
        let mut hidden = String::new();
        match method {
            MaskMethod::Partial { keep } => partial(text, *keep, &mut hidden),
            MaskMethod::Hash => hex(&self.of(text.as_bytes()), &mut hidden),
            MaskMethod::Tokenize => token(&self.of(text.as_bytes()), &mut hidden),
            MaskMethod::Redact { .. } | MaskMethod::Nullify => return None,
        }
        Some(hidden)
    }

    pub(super) fn new(key: Option<&[u8]>) -> Self {
        match key {
            None => Keyed::Plain,
            Some(key) => {
                let mac = Hmac::<Sha256>::new_from_slice(key).expect("HMAC takes a key of any length");
                Keyed::Hmac(Box::new(mac))
            }
        }
    }

    fn of(&self, bytes: &[u8]) -> [u8; 32] {
        match self {
            Keyed::Plain => Sha256::digest(bytes).into(),
            Keyed::Hmac(mac) => {
                let mut mac = mac.as_ref().clone();
                mac.update(bytes);
                mac.finalize().into_bytes().into()
            }
        }
    }
}

fn check(step: &Step, column: &MaskTarget, from: &DataType, digest: &Keyed) -> Result<()> {
    if column.method == MaskMethod::Tokenize && matches!(digest, Keyed::Plain) {
        return Err(Error::bad_input(
            codes::MASK_KEY_MISSING,
            format!("`{}` cannot be tokenized without a key", column.name()),
        )
        .at(&step.name)
        .help("add `key: {secret: {env: NAME}}` to the mask"));
    }
    let needs_text =
        matches!(column.method, MaskMethod::Hash | MaskMethod::Tokenize | MaskMethod::Partial { .. });
    let has_text = is_text(from) || (!is_binary(from) && can_cast_types(from, &DataType::Utf8View));
    if needs_text && !has_text {
        return Err(Error::bad_input(
            codes::MASK_TYPE,
            format!("`{}` is {from}, which has no text form", column.name()),
        )
        .at(&step.name)
        .help("use `nullify`, or make it text before the mask"));
    }
    Ok(())
}

fn is_text(of: &DataType) -> bool {
    matches!(of, DataType::Utf8 | DataType::LargeUtf8 | DataType::Utf8View)
}

fn is_binary(of: &DataType) -> bool {
    matches!(
        of,
        DataType::Binary | DataType::LargeBinary | DataType::BinaryView | DataType::FixedSizeBinary(_)
    )
}

fn as_text(values: &ArrayRef) -> Result<StringViewArray> {
    let strict = CastOptions { safe: false, ..CastOptions::default() };
    let text = cast_with_options(values, &DataType::Utf8View, &strict).map_err(kernel)?;
    Ok(text.as_string_view().clone())
}

fn redact(values: &ArrayRef, with: &str) -> ArrayRef {
    let mut to = StringViewBuilder::with_capacity(values.len()).with_deduplicate_strings();
    for row in 0..values.len() {
        to.append_option(values.is_valid(row).then_some(with));
    }
    Arc::new(to.finish())
}

/// Writes a text for each value that is not null.
fn map_text(values: &StringViewArray, write: impl Fn(&str, &mut String)) -> ArrayRef {
    let mut to = StringViewBuilder::with_capacity(values.len());
    let mut text = String::new();
    for value in values {
        match value {
            None => to.append_null(),
            Some(value) => {
                text.clear();
                write(value, &mut text);
                to.append_value(&text);
            }
        }
    }
    Arc::new(to.finish())
}

/// Replaces all but the last `keep` characters with `*`. A value no longer than `keep` is masked entirely.
fn partial(text: &str, keep: u32, to: &mut String) {
    let (chars, keep) = (text.chars().count(), keep as usize);
    let hidden = if chars <= keep { chars } else { chars - keep };
    to.extend(std::iter::repeat_n('*', hidden));
    to.extend(text.chars().skip(hidden));
}

fn hex(digest: &[u8; 32], to: &mut String) {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    for byte in digest {
        to.push(char::from(DIGITS[usize::from(byte >> 4)]));
        to.push(char::from(DIGITS[usize::from(byte & 15)]));
    }
}

fn token(digest: &[u8; 32], to: &mut String) {
    to.push_str("tok_");
    for i in 0..TOKEN_CHARS {
        let (byte, bit) = (6 * i / 8, 6 * i % 8);
        let pair = u16::from_be_bytes([digest[byte], digest[byte + 1]]);
        to.push(char::from(URL_SAFE[usize::from(pair >> (10 - bit) & 63)]));
    }
}
