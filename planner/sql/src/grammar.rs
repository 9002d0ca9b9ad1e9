//! The dialect of the parser: the generic one, with DuckDB's precedence and its forms of expressions.

mod lambdas;

use std::any::TypeId;

use datafusion_sql::sqlparser::ast::{
    BinaryOperator, Expr, Ident, Interval, ObjectName, UnaryOperator, Value,
};
use datafusion_sql::sqlparser::dialect::{Dialect, GenericDialect, Precedence};
use datafusion_sql::sqlparser::keywords::Keyword;
use datafusion_sql::sqlparser::parser::{Parser, ParserError};
use datafusion_sql::sqlparser::tokenizer::Token;

type Parsed = Result<Expr, ParserError>;

/// What a JSON operator expects.
const JSON_PATH: &str =
    "a key in single quotes or an index (for a computed path, write json_extract(json, path))";

#[derive(Debug)]
pub(crate) struct Grammar;

macro_rules! as_generic {
    ($($flag:ident)*) => {$(
        fn $flag(&self) -> bool {
            GenericDialect.$flag()
        }
    )*};
}

impl Dialect for Grammar {
    /// The parser enables some syntax by the type of its dialect.
    fn dialect(&self) -> TypeId {
        GenericDialect.dialect()
    }

    fn is_delimited_identifier_start(&self, sign: char) -> bool {
        GenericDialect.is_delimited_identifier_start(sign)
    }

    fn is_identifier_start(&self, sign: char) -> bool {
        GenericDialect.is_identifier_start(sign)
    }

    fn is_identifier_part(&self, sign: char) -> bool {
        GenericDialect.is_identifier_part(sign)
    }

    fn supports_numeric_literal_underscores(&self) -> bool {
        true
    }

    as_generic! {
        supports_unicode_string_literal supports_partition_by_after_order_by supports_array_join_syntax
        supports_group_by_expr supports_group_by_with_modifier
        supports_left_associative_joins_without_parens supports_connect_by supports_match_recognize
        supports_pipe_operator supports_start_transaction_modifier
        supports_window_function_null_treatment_arg supports_dictionary_syntax
        supports_window_clause_named_window_reference supports_parenthesized_set_variables
        supports_select_wildcard_except support_map_literal_syntax allow_extract_custom
        allow_extract_single_quotes supports_extract_comma_syntax supports_create_view_comment_syntax
        supports_parens_around_table_factor supports_values_as_table_factor
        supports_create_index_with_clause supports_explain_with_utility_options supports_limit_comma
        supports_update_order_by supports_from_first_select supports_projection_trailing_commas
        supports_asc_desc_in_column_definition supports_try_convert supports_bitwise_shift_operators
        supports_comment_on supports_load_extension supports_named_fn_args_with_assignment_operator
        supports_struct_literal supports_empty_projections supports_nested_comments
        supports_multiline_comment_hints supports_user_host_grantee supports_string_escape_constant
        supports_array_typedef_with_brackets supports_match_against supports_set_names
        supports_comma_separated_set_assignments supports_filter_during_aggregation
        supports_select_wildcard_exclude supports_data_type_signed_suffix supports_interval_options
        supports_quote_delimited_string supports_select_wildcard_replace supports_select_wildcard_ilike
        supports_select_wildcard_rename supports_optimize_table supports_install supports_detach
        supports_prewhere supports_with_fill supports_limit_by supports_interpolate supports_settings
        supports_select_format supports_comment_optimizer_hint supports_constraint_keyword_without_name
        supports_key_column_option supports_comma_separated_trim supports_cte_without_as
        supports_select_item_multi_column_alias supports_xml_expressions
    }

    fn get_next_precedence(&self, parser: &Parser<'_>) -> Option<Result<u8, ParserError>> {
        Some(Ok(match &parser.peek_token_ref().token {
            // So `'Q' || n + 1` adds first.
            Token::StringConcat => self.prec_value(Precedence::PlusMinus) - 1,
            // So `a ->> 'b' = 'c'` compares last.
            Token::Arrow | Token::LongArrow => self.prec_value(Precedence::DoubleColon),
            Token::Mul if is_power(parser) => self.prec_value(Precedence::AtTz) + 1,
            word if is_word(word, "isnull") || is_word(word, "notnull") => self.prec_value(Precedence::Is),
            _ => return None,
        }))
    }

    fn parse_infix(&self, parser: &mut Parser<'_>, left: &Expr, precedence: u8) -> Option<Parsed> {
        use Keyword::{DISTINCT, FROM, IS, NOT};
        if is_power(parser) && parser.consume_tokens(&[Token::Mul, Token::Mul]) {
            let exponent = parser.parse_subexpr(precedence);
            return Some(
                exponent.map(|exponent| lambdas::called(Ident::new("power"), vec![left.clone(), exponent])),
            );
        }
        let left = || Box::new(left.clone());
        // By default, the right side would take all the rest, as in `a IS DISTINCT FROM (b AND c)`.
        if parser.parse_keywords(&[IS, DISTINCT, FROM]) {
            return Some(
                parser.parse_subexpr(precedence).map(|right| Expr::IsDistinctFrom(left(), right.into())),
            );
        }
        if parser.parse_keywords(&[IS, NOT, DISTINCT, FROM]) {
            return Some(
                parser.parse_subexpr(precedence).map(|right| Expr::IsNotDistinctFrom(left(), right.into())),
            );
        }
        let postfix = match &parser.peek_token_ref().token {
            Token::Arrow => return Some(json_access(parser, left(), BinaryOperator::Arrow)),
            Token::LongArrow => return Some(json_access(parser, left(), BinaryOperator::LongArrow)),
            word if is_word(word, "isnull") => Expr::IsNull(left()),
            word if is_word(word, "notnull") => Expr::IsNotNull(left()),
            _ => return None,
        };
        parser.advance_token();
        Some(Ok(postfix))
    }

    fn parse_prefix(&self, parser: &mut Parser<'_>) -> Option<Parsed> {
        let is_dotted = parser.get_current_token().token == Token::Period;
        let name = match [0, 1].map(|ahead| &parser.peek_nth_token_ref(ahead).token) {
            [Token::LBracket, _] => return lambdas::comprehension(parser),
            [Token::Word(word), Token::LParen] if word.keyword == Keyword::INTERVAL && !is_dotted => {
                return parser.maybe_parse(interval_of_number).transpose();
            }
            [Token::Word(word), Token::LParen] if word.keyword == Keyword::TRIM && !is_dotted => {
                return parser.maybe_parse(trim_from).transpose();
            }
            [Token::Word(name), Token::LParen] => name.to_ident(parser.peek_token_ref().span),
            // In `o.user`, the word is no call.
            [Token::Word(_), _] if is_dotted => return Some(parser.parse_identifier().map(Expr::Identifier)),
            _ => return None,
        };
        lambdas::call(parser, &name, is_dotted).or_else(|| {
            // In `s.substr(1, 2)`, the word begins no special form.
            is_dotted.then(|| {
                parser.advance_token();
                parser.parse_function(ObjectName::from(vec![name]))
            })
        })
    }
}

fn is_word(token: &Token, text: &str) -> bool {
    matches!(token, Token::Word(word) if word.quote_style.is_none() && word.value.eq_ignore_ascii_case(text))
}

fn is_power(parser: &Parser<'_>) -> bool {
    [0, 1].iter().all(|ahead| parser.peek_nth_token_ref(*ahead).token == Token::Mul)
}

/// Parses `INTERVAL (30) DAY`, which by default is a type with a precision.
fn interval_of_number(parser: &mut Parser<'_>) -> Parsed {
    parser.advance_token();
    parser.expect_token(&Token::LParen)?;
    // Released plans have the sign in their text.
    let number =
        Expr::UnaryOp { op: UnaryOperator::Plus, expr: Expr::Value(parser.parse_number_value()?).into() };
    parser.expect_token(&Token::RParen)?;
    if !parser.next_token_is_temporal_unit() {
        return parser.expected_ref("a unit of time", parser.peek_token_ref());
    }
    Ok(Expr::Interval(Interval {
        value: Expr::Nested(number.into()).into(),
        leading_field: Some(parser.parse_date_time_field()?),
        leading_precision: None,
        last_field: None,
        fractional_seconds_precision: None,
    }))
}

/// Parses `TRIM(BOTH FROM s)`, as PostgreSQL prints it.
fn trim_from(parser: &mut Parser<'_>) -> Parsed {
    parser.advance_token();
    parser.expect_token(&Token::LParen)?;
    let trim_where = Some(parser.parse_trim_where()?);
    parser.expect_keyword_is(Keyword::FROM)?;
    let expr = parser.parse_expr()?.into();
    parser.expect_token(&Token::RParen)?;
    Ok(Expr::Trim { expr, trim_where, trim_what: None, trim_characters: None })
}

/// Parses `->` or `->>` and its path. An index becomes a path of JSON.
fn json_access(parser: &mut Parser<'_>, left: Box<Expr>, op: BinaryOperator) -> Parsed {
    parser.advance_token();
    let sign = if parser.consume_token(&Token::Minus) { "-" } else { "" };
    let next = parser.next_token();
    let path = match &next.token {
        Token::SingleQuotedString(path) if sign.is_empty() => path.clone(),
        Token::Number(index, _) => format!("$[{sign}{index}]"),
        _ => return parser.expected(JSON_PATH, next),
    };
    Ok(Expr::BinaryOp { left, op, right: Box::new(Expr::value(Value::SingleQuotedString(path))) })
}
