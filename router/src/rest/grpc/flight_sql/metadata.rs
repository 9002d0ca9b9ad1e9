//! What Flight SQL says about the server's dialect and about keys. No table has a key.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow_flight::error::FlightError;
use arrow_flight::sql::SqlInfo::{self, *};
use arrow_flight::sql::metadata::{SqlInfoData, SqlInfoDataBuilder};
use arrow_flight::sql::{
    SqlNullOrdering as NullOrdering, SqlSupportedCaseSensitivity as Case, SqlSupportedTransaction,
};
use arrow_schema::{DataType, Field, Schema, SchemaRef};

const TRUE: &[SqlInfo] = &[
    FlightSqlServerReadOnly,
    FlightSqlServerSql,
    SqlSupportsColumnAliasing,
    SqlNullPlusNullIsNull,
    SqlSupportsTableCorrelationNames,
    SqlSupportsExpressionsInOrderBy,
    SqlSupportsOrderByUnrelated,
    SqlCatalogAtStart,
];
const FALSE: &[SqlInfo] = &[
    SqlDdlCatalog,
    SqlDdlSchema,
    SqlDdlTable,
    SqlAllTablesAreSelectable,
    SqlSupportsDifferentTableCorrelationNames,
    SqlSupportsLikeEscapeClause,
    SqlSupportsNonNullableColumns,
    SqlSupportsIntegrityEnhancementFacility,
    SqlSelectForUpdateSupported,
    SqlStoredProceduresSupported,
    SqlCorrelatedSubqueriesSupported,
    SqlMaxRowSizeIncludesBlobs,
    SqlTransactionsSupported,
    SqlDataDefinitionCausesTransactionCommit,
    SqlDataDefinitionsInTransactionsIgnored,
    SqlBatchUpdatesSupported,
    SqlSavepointsSupported,
    SqlNamedParametersSupported,
    SqlLocatorsUpdateCopy,
    SqlStoredFunctionsUsingCallSyntaxSupported,
];
/// Bit masks of which no bit is set.
const NONE: &[SqlInfo] = &[
    SqlSupportedGrammar,
    SqlAnsi92SupportedLevel,
    SqlOuterJoinsSupportLevel,
    SqlSchemasSupportedActions,
    SqlCatalogsSupportedActions,
    SqlSupportedPositionedCommands,
    SqlSupportedSubqueries,
    SqlSupportedUnions,
    SqlSupportedTransactionsIsolationLevels,
];

/// The JDBC driver reads each of these facts without a check for null.
pub(super) fn sql_info() -> Result<SqlInfoData, FlightError> {
    let mut facts = SqlInfoDataBuilder::new();
    // For a limit, 0 means that none is known. The last of these, the isolation level, is then "no transactions".
    for limit in SqlMaxBinaryLiteralLength as u32..=SqlDefaultTransactionIsolation as u32 {
        facts.append(limit, 0_i64);
    }
    facts.append(SqlMaxTablesInSelect, 1_i64);
    TRUE.iter().for_each(|name| facts.append(*name, true));
    FALSE.iter().for_each(|name| facts.append(*name, false));
    NONE.iter().for_each(|name| facts.append(*name, 0));
    for list in
        [SqlKeywords, SqlNumericFunctions, SqlStringFunctions, SqlSystemFunctions, SqlDatetimeFunctions]
    {
        facts.append(list, Vec::<String>::new());
    }
    for (name, text) in [
        (FlightSqlServerName, "Conveyor"),
        (FlightSqlServerVersion, env!("CARGO_PKG_VERSION")),
        (SqlIdentifierQuoteChar, "\""),
        (SqlSearchStringEscape, "\\"),
        (SqlExtraNameCharacters, ""),
        (SqlSchemaTerm, "schema"),
        (SqlProcedureTerm, "procedure"),
        (SqlCatalogTerm, "catalog"),
    ] {
        facts.append(name, text);
    }
    facts.append(FlightSqlServerTransaction, SqlSupportedTransaction::None as i32);
    facts.append(SqlIdentifierCase, Case::SqlCaseSensitivityUnknown as i32);
    facts.append(SqlQuotedIdentifierCase, Case::SqlCaseSensitivityUnknown as i32);
    facts.append(SqlNullOrdering, NullOrdering::SqlNullsSortedHigh as i32);
    facts.append(SqlSupportsConvert, BTreeMap::<i32, Vec<i32>>::new());
    // Grouping by columns that are not selected, and results that are read forward.
    facts.append(SqlSupportedGroupBy, 0b11);
    facts.append(SqlSupportedResultSetTypes, 0b10);
    facts.build()
}

pub(super) fn primary_keys() -> SchemaRef {
    Arc::new(Schema::new(
        [&column("")[..], &[Field::new("key_name", DataType::Utf8, true), sequence()]].concat(),
    ))
}

pub(super) fn foreign_keys() -> SchemaRef {
    let names = ["fk_key_name", "pk_key_name"].map(|name| Field::new(name, DataType::Utf8, true));
    let rules = ["update_rule", "delete_rule"].map(|name| Field::new(name, DataType::UInt8, false));
    Arc::new(Schema::new([&column("pk_")[..], &column("fk_"), &[sequence()], &names, &rules].concat()))
}

/// The fields that name a column.
fn column(prefix: &str) -> [Field; 4] {
    [("catalog", true), ("db_schema", true), ("table", false), ("column", false)]
        .map(|(part, is_nullable)| Field::new(format!("{prefix}{part}_name"), DataType::Utf8, is_nullable))
}

fn sequence() -> Field {
    Field::new("key_sequence", DataType::Int32, false)
}
