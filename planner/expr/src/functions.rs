//! The scalar functions and planning rules of row expressions.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock};

use arrow_schema::SchemaRef;
pub(crate) use conveyor_sql::functions::{CONFIG, OVER_ROWS, check_stable};
use conveyor_sql::functions::{Functions, HIGHER_ORDER};
use datafusion_expr::ScalarUDF;
use datafusion_functions as functions;
use datafusion_functions_nested as functions_nested;

use crate::json::operators::Planner;
use crate::times::Types;
use crate::{kernels, synonyms};

static SCALARS: LazyLock<HashMap<String, Arc<ScalarUDF>>> = LazyLock::new(|| {
    let all = functions::all_default_functions()
        .into_iter()
        .chain(functions_nested::all_default_nested_functions())
        .chain(crate::json::functions())
        .chain(kernels::functions());
    let mut map = HashMap::new();
    for function in all {
        for alias in function.aliases() {
            map.insert(alias.clone(), Arc::clone(&function));
        }
        map.insert(function.name().to_owned(), function);
    }
    map
});

/// The planner of SQL over these columns.
pub(crate) fn planner(input: &SchemaRef) -> Functions {
    Functions::new(input, &SCALARS, Arc::new(Planner), Arc::new(Types))
}

/// The family, call syntax and other names of each function that an expression may call, for the reference.
#[doc(hidden)]
pub fn function_list() -> Vec<(&'static str, String, Vec<String>)> {
    let scalars = SCALARS.iter().filter(|(name, of)| {
        *name == of.name() && check_stable(of, "").is_ok() && !kernels::is_internal(name)
    });
    let scalars = scalars.map(|(name, of)| (name, of.documentation(), of.aliases()));
    let all = scalars.chain(HIGHER_ORDER.iter().map(|(name, of)| (name, of.documentation(), &[][..])));
    let synonyms = synonyms::names().map(|name| ("Other Functions", name.to_owned(), Vec::new()));
    all.map(|(name, docs, aliases)| {
        let syntax = docs.map(|docs| &docs.syntax_example).filter(|syntax| syntax.starts_with(name.as_str()));
        (
            docs.map_or("Other Functions", |docs| docs.doc_section.label),
            syntax.unwrap_or(name).clone(),
            aliases.to_vec(),
        )
    })
    .chain(synonyms)
    .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Functions whose values are not much larger than the arguments, whatever these are.
    const KEEPING: &str = "\
        abs acos acosh array_add array_any_value array_avg array_compact array_dims array_distance array_distinct \
        array_element array_except array_has array_has_all array_has_any array_intersect array_length array_max \
        array_min array_ndims array_normalize array_pop_back array_pop_front array_position array_positions \
        array_product array_remove array_remove_all array_remove_n array_reverse array_scale array_slice \
        array_sort array_subtract array_sum arrow_cast arrow_field arrow_metadata arrow_try_cast arrow_typeof \
        ascii asin asinh atan atan2 atanh bit_length btrim cardinality cast_to_type cbrt ceil \
        character_length chr coalesce contains cos cosh cosine_distance cot current_date current_time date_bin \
        date_part date_trunc decode degrees digest empty ends_with exp factorial file_row_index find_in_set \
        flatten floor from_unixtime gcd get_field greatest initcap inner_product input_file_name isnan \
        iszero lcm least left levenshtein ln log log10 log2 lower ltrim make_date make_time map_entries \
        map_extract map_keys map_values md5 nanvl now nullif nvl nvl2 octet_length pi power radians random \
        regexp_count regexp_instr regexp_like reverse right round rtrim sha224 sha256 sha384 sha512 signum \
        sin sinh split_part sqrt starts_with strpos substr substr_index tan tanh to_date to_hex \
        to_local_time to_time to_timestamp to_timestamp_micros to_timestamp_millis to_timestamp_nanos \
        to_timestamp_seconds to_unixtime trunc try_cast_to_type union_extract union_tag upper uuid version \
        with_metadata json_array_length json_exists json_extract json_extract_path json_extract_path_text \
        json_extract_string json_keys json_type json_typeof json_valid __run_start age epoch_ms exact_round \
        exact_decimal interval_days interval_hours \
        interval_text iso_time make_timestamp order_key round_ties_even strptime to_json_member try_strptime whole_months";

    #[test]
    fn every_function_is_known_to_grow_or_not() {
        let mut unknown: Vec<_> = SCALARS.values().map(|f| f.name().to_owned()).collect();
        unknown.retain(|name| !KEEPING.split_whitespace().any(|known| known == name));
        unknown.retain(|name| !crate::growth::GROWING.contains(&name.as_str()));
        unknown.sort_unstable();
        unknown.dedup();
        assert_eq!(unknown, Vec::<String>::new());
    }
}
