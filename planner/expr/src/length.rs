//! `length` of a list, for which DataFusion would count the characters of its text.

use arrow_schema::DataType;
use datafusion_expr::Expr as Logical;
use datafusion_expr::expr::ScalarFunction;

/// This must precede type coercion.
pub(crate) fn rewrite(mut node: Logical, type_of: impl Fn(&Logical) -> DataType) -> Logical {
    if let Logical::ScalarFunction(ScalarFunction { func, args }) = &mut node
        && func.name() == "character_length"
        && matches!(
            args.first().map(type_of),
            Some(DataType::List(_) | DataType::LargeList(_) | DataType::FixedSizeList(..))
        )
    {
        *func = datafusion_functions_nested::length::array_length_udf();
        return datafusion_expr::cast(node, DataType::Int32);
    }
    node
}
