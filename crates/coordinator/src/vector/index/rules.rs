//! Validates the type, metric and parameters of an index against its field.
//!
//! As in Milvus (`internal/util/indexparamcheck` of 2.5, `pkg/util/indexparams`), each index type supports
//! certain field types, metrics and bounded parameters. One table here lists them all. Unknown parameters are
//! rejected, whereas Milvus ignores most of them. GPU indexes are not supported, and the index nodes choose
//! what AUTOINDEX means.

use quorate_state::{ParameterRule, ValueRule, check_count, check_length, coded_enum, truncated};
use quorate_types::limits::{PROPERTIES_MAX, PROPERTY_VALUE_BYTES_MAX};

use crate::rejection::CoordinatorRejection as Rejection;
use crate::rejection::index::IndexViolation;
use crate::vector::catalog::properties::{self, Properties};
use crate::vector::catalog::schema::{DataType, Field};

coded_enum! {
    /// The type of an index. The API uses these names, which are Milvus'.
    IndexType {
        AutoIndex = 1 => "AUTOINDEX",
        Flat = 2 => "FLAT",
        IvfFlat = 3 => "IVF_FLAT",
        IvfSq8 = 4 => "IVF_SQ8",
        IvfPq = 5 => "IVF_PQ",
        Hnsw = 6 => "HNSW",
        DiskAnn = 7 => "DISKANN",
        Scann = 8 => "SCANN",
        BinFlat = 20 => "BIN_FLAT",
        BinIvfFlat = 21 => "BIN_IVF_FLAT",
        SparseInverted = 30 => "SPARSE_INVERTED_INDEX",
        SparseWand = 31 => "SPARSE_WAND",
        Inverted = 40 => "INVERTED",
        StlSort = 41 => "STL_SORT",
        Trie = 42 => "Trie",
        Bitmap = 43 => "BITMAP",
    }
}

coded_enum! {
    /// The distance metric for vectors. The API uses these names, which are Milvus'.
    MetricType {
        L2 = 1 => "L2",
        Ip = 2 => "IP",
        Cosine = 3 => "COSINE",
        Bm25 = 4 => "BM25",
        Hamming = 10 => "HAMMING",
        Jaccard = 11 => "JACCARD",
        Substructure = 12 => "SUBSTRUCTURE",
        Superstructure = 13 => "SUPERSTRUCTURE",
    }
}

impl IndexType {
    /// Whether the type needs a build. A flat index is just the vectors.
    pub(crate) fn needs_build(self) -> bool {
        !matches!(self, Self::Flat | Self::BinFlat)
    }
}

#[derive(Debug, Clone, Copy)]
enum Allowed {
    /// An integer in this inclusive range.
    Integer(u64, u64),
    /// A number from 0 to this maximum.
    Number(f64),
    Boolean,
    Text,
    /// One of these strings. Any other string is rejected for the given reason.
    OneOf(&'static [&'static str], IndexViolation),
}

type Params = &'static [(&'static str, Allowed)];

/// The rules of an index type for some field types.
struct TypeRules {
    index_type: IndexType,
    accepts_field: fn(&Field) -> bool,
    /// The supported metrics, the default first. Empty for scalar indexes.
    metrics: &'static [MetricType],
    params: Params,
    required: &'static [&'static str],
}

/// The parameters that affect only how an index is served, and so can change without a rebuild. Every index
/// accepts them.
const ALTERABLE_PARAMS: Params = &[
    ("mmap.enabled", Allowed::Boolean),
    ("indexoffsetcache.enabled", Allowed::Boolean),
];

const NLIST: (&str, Allowed) = ("nlist", Allowed::Integer(1, 65_536));
const INT_MAX: u64 = i32::MAX as u64;
const JSON_TYPES: &[&str] = &["BOOL", "DOUBLE", "VARCHAR"];
const SPARSE_ALGORITHMS: &[&str] = &["DAAT_MAXSCORE", "DAAT_WAND", "TAAT_NAIVE"];

const DENSE: &[MetricType] = &[MetricType::Cosine, MetricType::L2, MetricType::Ip];
const SPARSE: &[MetricType] = &[MetricType::Ip, MetricType::Bm25];
const BINARY: &[MetricType] = &[MetricType::Hamming, MetricType::Jaccard];
const BINARY_FLAT: &[MetricType] = &[
    MetricType::Hamming,
    MetricType::Jaccard,
    MetricType::Substructure,
    MetricType::Superstructure,
];

const SPARSE_PARAMS: Params = &[
    ("drop_ratio_build", Allowed::Number(1.0)),
    ("bm25_k1", Allowed::Number(3.0)),
    ("bm25_b", Allowed::Number(1.0)),
    (
        "inverted_index_algo",
        Allowed::OneOf(SPARSE_ALGORITHMS, IndexViolation::SparseAlgorithm),
    ),
];

const fn rules_for(
    index_type: IndexType,
    accepts_field: fn(&Field) -> bool,
    metrics: &'static [MetricType],
    params: Params,
) -> TypeRules {
    TypeRules {
        index_type,
        accepts_field,
        metrics,
        params,
        required: &[],
    }
}

const TYPE_RULES: &[TypeRules] = &[
    rules_for(IndexType::AutoIndex, is_dense_or_int8, DENSE, &[]),
    rules_for(IndexType::AutoIndex, is_binary, BINARY, &[]),
    rules_for(IndexType::AutoIndex, is_sparse, SPARSE, &[]),
    rules_for(IndexType::AutoIndex, is_scalar, &[], &[]),
    rules_for(IndexType::Flat, is_dense, DENSE, &[]),
    rules_for(IndexType::IvfFlat, is_dense, DENSE, &[NLIST]),
    rules_for(IndexType::IvfSq8, is_dense, DENSE, &[NLIST]),
    TypeRules {
        required: &["m"],
        ..rules_for(
            IndexType::IvfPq,
            is_dense,
            DENSE,
            &[
                NLIST,
                ("m", Allowed::Integer(1, 65_536)),
                ("nbits", Allowed::Integer(1, 16)),
            ],
        )
    },
    rules_for(
        IndexType::Hnsw,
        is_dense_or_int8,
        DENSE,
        &[
            ("M", Allowed::Integer(2, 2_048)),
            ("efConstruction", Allowed::Integer(1, INT_MAX)),
        ],
    ),
    rules_for(
        IndexType::DiskAnn,
        is_dense,
        DENSE,
        &[
            ("max_degree", Allowed::Integer(1, 512)),
            ("search_list_size", Allowed::Integer(1, INT_MAX)),
        ],
    ),
    rules_for(
        IndexType::Scann,
        is_dense,
        DENSE,
        &[NLIST, ("with_raw_data", Allowed::Boolean)],
    ),
    rules_for(IndexType::BinFlat, is_binary, BINARY_FLAT, &[]),
    rules_for(IndexType::BinIvfFlat, is_binary, BINARY, &[NLIST]),
    rules_for(IndexType::SparseInverted, is_sparse, SPARSE, SPARSE_PARAMS),
    rules_for(IndexType::SparseWand, is_sparse, SPARSE, SPARSE_PARAMS),
    rules_for(IndexType::Inverted, is_scalar, &[], &[]),
    TypeRules {
        required: &["json_path", "json_cast_type"],
        ..rules_for(
            IndexType::Inverted,
            is_json,
            &[],
            &[
                ("json_path", Allowed::Text),
                (
                    "json_cast_type",
                    Allowed::OneOf(JSON_TYPES, IndexViolation::JsonType),
                ),
            ],
        )
    },
    rules_for(IndexType::StlSort, is_number, &[], &[]),
    rules_for(IndexType::Trie, is_text, &[], &[]),
    rules_for(IndexType::Bitmap, has_few_values, &[], &[]),
];

fn is_dense(field: &Field) -> bool {
    use DataType::{BFloat16Vector, Float16Vector, FloatVector};
    matches!(field.data_type, FloatVector | Float16Vector | BFloat16Vector)
}

fn is_dense_or_int8(field: &Field) -> bool {
    is_dense(field) || field.data_type == DataType::Int8Vector
}

fn is_binary(field: &Field) -> bool {
    field.data_type == DataType::BinaryVector
}

fn is_sparse(field: &Field) -> bool {
    field.data_type == DataType::SparseFloatVector
}

fn is_json(field: &Field) -> bool {
    field.data_type == DataType::Json
}

fn is_text(field: &Field) -> bool {
    field.data_type == DataType::VarChar
}

fn is_number(field: &Field) -> bool {
    field.data_type.can_be_array_element() && !matches!(field.data_type, DataType::Bool | DataType::VarChar)
}

/// A scalar other than JSON, or an array of them.
fn is_scalar(field: &Field) -> bool {
    field.data_type.can_be_array_element() || field.data_type == DataType::Array
}

/// Whether the field can have few distinct values, as a bitmap index needs. A primary key cannot.
fn has_few_values(field: &Field) -> bool {
    let value_type = field.element_type.unwrap_or(field.data_type);
    let is_float = matches!(value_type, DataType::Float | DataType::Double);
    is_scalar(field) && !is_float && !field.primary_key
}

fn invalid(name: &str, rule: IndexViolation) -> Rejection {
    Rejection::InvalidIndex {
        name: truncated(name),
        rule,
    }
}

/// Validates an index for a field, and returns its metric.
pub(crate) fn check(
    field: &Field,
    index_type: IndexType,
    metric: Option<MetricType>,
    params: &Properties,
) -> Result<Option<MetricType>, Rejection> {
    let rules = TYPE_RULES
        .iter()
        .find(|rules| rules.index_type == index_type && (rules.accepts_field)(field))
        .ok_or_else(|| invalid(&field.name, IndexViolation::FieldType))?;
    if metric.is_some_and(|metric| !rules.metrics.contains(&metric)) {
        return Err(invalid(&field.name, IndexViolation::Metric));
    }
    if index_type == IndexType::Scann && !field.dimension.is_multiple_of(2) {
        return Err(invalid(&field.name, IndexViolation::OddDimension));
    }
    check_each("params", params, |key| {
        let known = rules.params.iter().chain(ALTERABLE_PARAMS);
        find(known, key).ok_or(IndexViolation::UnknownParameter)
    })?;
    if let Some(missing) = rules.required.iter().find(|key| !params.contains_key(**key)) {
        return Err(invalid(missing, IndexViolation::MissingParameter));
    }
    let subvectors = params
        .get("m")
        .and_then(|subvectors| subvectors.parse::<u32>().ok());
    if subvectors.is_some_and(|subvectors| !field.dimension.is_multiple_of(subvectors)) {
        return Err(invalid("m", IndexViolation::NotADivisor));
    }
    Ok(metric.or(rules.metrics.first().copied()))
}

/// Rejects a change to any parameter that is fixed at creation, because changing it would need a rebuild.
pub(crate) fn check_change(set: &Properties, remove: &[String]) -> Result<(), Rejection> {
    let alterable = |key: &str| find(ALTERABLE_PARAMS.iter(), key).ok_or(IndexViolation::Immutable);
    for key in remove {
        alterable(key).map_err(|rule| invalid(key, rule))?;
    }
    check_each("set", set, alterable)
}

/// The parameters that cannot be altered, which decide whether two indexes are the same.
pub(crate) fn build_params(params: &Properties) -> impl Iterator<Item = (&String, &String)> {
    params
        .iter()
        .filter(|(key, _)| find(ALTERABLE_PARAMS.iter(), key).is_none())
}

fn find<'a>(mut among: impl Iterator<Item = &'a (&'static str, Allowed)>, key: &str) -> Option<Allowed> {
    among
        .find(|(known, _)| *known == key)
        .map(|(_, allowed)| *allowed)
}

fn check_each(
    parameter: &str,
    params: &Properties,
    allowed: impl Fn(&str) -> Result<Allowed, IndexViolation>,
) -> Result<(), Rejection> {
    check_count(parameter, params.len(), PROPERTIES_MAX)?;
    for (key, value) in params {
        let allowed = allowed(key).map_err(|rule| invalid(key, rule))?;
        check_value(&format!("{parameter}.{key}"), value, allowed)?;
    }
    Ok(())
}

fn check_value(parameter: &str, value: &str, allowed: Allowed) -> Result<(), Rejection> {
    check_length(parameter, value.len(), PROPERTY_VALUE_BYTES_MAX)?;
    let range = |min, max| Rejection::parameter(parameter, ParameterRule::Range { min, max });
    match allowed {
        Allowed::Integer(min, max) => {
            let number = value.parse::<u64>().ok();
            let fits = number.is_some_and(|number| (min..=max).contains(&number));
            fits.then_some(()).ok_or_else(|| range(min, max))
        }
        Allowed::Number(max) => {
            let number = value.parse::<f64>().ok();
            let fits = number.is_some_and(|number| (0.0..=max).contains(&number));
            fits.then_some(()).ok_or_else(|| range(0, max as u64))
        }
        Allowed::Boolean => {
            let fits = properties::parse_bool(value).is_some();
            fits.then_some(())
                .ok_or_else(|| Rejection::invalid(parameter, ValueRule::NotBoolean))
        }
        Allowed::Text if value.is_empty() => Err(Rejection::invalid(parameter, ValueRule::Empty)),
        Allowed::OneOf(words, rule) if !words.contains(&value) => Err(invalid(parameter, rule)),
        Allowed::Text | Allowed::OneOf(..) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn field(data_type: DataType) -> Field {
        let mut field = Field::new("f", data_type);
        field.dimension = if data_type.is_vector() { 8 } else { 0 };
        field
    }

    #[test]
    fn field_types_and_parameters_are_validated_for_each_index_type() {
        use DataType::{
            Array, BinaryVector, Bool, Double, FloatVector, Int8Vector, Int64, Json, SparseFloatVector,
            VarChar,
        };
        use IndexType::{
            AutoIndex, BinFlat, BinIvfFlat, Bitmap, DiskAnn, Flat, Hnsw, Inverted, IvfFlat, IvfPq, IvfSq8,
            Scann, SparseInverted, SparseWand, StlSort, Trie,
        };
        const UNSUPPORTED: &str =
            "the index is not valid, \"f\": this index type does not support this field";
        let with_metric = |metric: &str| format!("Some({metric})");
        let error_for = |name: &str, why: &str| format!("the index is not valid, {name:?}: {why}");
        type Pairs<'a> = &'a [(&'a str, &'a str)];
        let cases: Vec<(DataType, IndexType, Pairs<'_>, String)> = vec![
            (FloatVector, AutoIndex, &[], with_metric("Cosine")),
            (FloatVector, Flat, &[], with_metric("Cosine")),
            (FloatVector, IvfFlat, &[("nlist", "65536")], with_metric("Cosine")),
            (
                FloatVector,
                IvfSq8,
                &[("nlist", "0")],
                "the parameter params.nlist must be from 1 to 65536".into(),
            ),
            (
                FloatVector,
                IvfSq8,
                &[("nlist", "many")],
                "the parameter params.nlist must be from 1 to 65536".into(),
            ),
            (
                FloatVector,
                IvfPq,
                &[("m", "4"), ("nbits", "8")],
                with_metric("Cosine"),
            ),
            (
                FloatVector,
                IvfPq,
                &[],
                error_for("m", "an index of this type needs this parameter"),
            ),
            (
                FloatVector,
                IvfPq,
                &[("m", "3")],
                error_for("m", "it must divide the dimension of the vector"),
            ),
            (
                FloatVector,
                Hnsw,
                &[("M", "16"), ("efConstruction", "200"), ("mmap.enabled", "true")],
                with_metric("Cosine"),
            ),
            (
                FloatVector,
                Hnsw,
                &[("M", "1")],
                "the parameter params.M must be from 2 to 2048".into(),
            ),
            (
                FloatVector,
                Hnsw,
                &[("m", "16")],
                error_for("m", "an index of this type has no such parameter"),
            ),
            (
                FloatVector,
                DiskAnn,
                &[("max_degree", "56")],
                with_metric("Cosine"),
            ),
            (
                FloatVector,
                Scann,
                &[("with_raw_data", "perhaps")],
                "the parameter params.with_raw_data is neither true nor false".into(),
            ),
            (FloatVector, Inverted, &[], UNSUPPORTED.into()),
            (Int8Vector, Hnsw, &[], with_metric("Cosine")),
            (Int8Vector, IvfFlat, &[], UNSUPPORTED.into()),
            (BinaryVector, BinFlat, &[], with_metric("Hamming")),
            (
                BinaryVector,
                BinIvfFlat,
                &[("nlist", "1")],
                with_metric("Hamming"),
            ),
            (BinaryVector, Hnsw, &[], UNSUPPORTED.into()),
            (SparseFloatVector, SparseWand, &[], with_metric("Ip")),
            (
                SparseFloatVector,
                SparseInverted,
                &[("drop_ratio_build", "0.2"), ("inverted_index_algo", "DAAT_WAND")],
                with_metric("Ip"),
            ),
            (
                SparseFloatVector,
                SparseInverted,
                &[("bm25_k1", "NaN")],
                "the parameter params.bm25_k1 must be from 0 to 3".into(),
            ),
            (
                SparseFloatVector,
                SparseInverted,
                &[("inverted_index_algo", "x")],
                error_for(
                    "params.inverted_index_algo",
                    "it must be DAAT_MAXSCORE, DAAT_WAND or TAAT_NAIVE",
                ),
            ),
            (SparseFloatVector, Flat, &[], UNSUPPORTED.into()),
            (Int64, StlSort, &[], "None".into()),
            (Int64, Trie, &[], UNSUPPORTED.into()),
            (VarChar, Trie, &[], "None".into()),
            (VarChar, StlSort, &[], UNSUPPORTED.into()),
            (VarChar, Hnsw, &[], UNSUPPORTED.into()),
            (Bool, Bitmap, &[], "None".into()),
            (Double, Bitmap, &[], UNSUPPORTED.into()),
            (Array, Inverted, &[], "None".into()),
            (Json, AutoIndex, &[], UNSUPPORTED.into()),
            (
                Json,
                Inverted,
                &[],
                error_for("json_path", "an index of this type needs this parameter"),
            ),
            (
                Json,
                Inverted,
                &[("json_path", "a"), ("json_cast_type", "DOUBLE")],
                "None".into(),
            ),
        ];
        for (data_type, index_type, params, want) in cases {
            let owned = |(key, value): &(&str, &str)| ((*key).to_owned(), (*value).to_owned());
            let params: Properties = params.iter().map(owned).collect();
            let got = match check(&field(data_type), index_type, None, &params) {
                Ok(metric) => format!("{metric:?}"),
                Err(rejection) => rejection.to_string(),
            };
            assert_eq!(got, want, "{index_type} for {data_type} with {params:?}");
        }
    }

    #[test]
    fn validity_also_depends_on_the_metric_and_the_field() {
        let none = Properties::new();
        let check = |field: &Field, index_type, metric| check(field, index_type, metric, &none);
        let vector = field(DataType::FloatVector);
        let chosen = check(&vector, IndexType::Hnsw, Some(MetricType::L2));
        assert_eq!(chosen, Ok(Some(MetricType::L2)));
        let mut odd = vector.clone();
        odd.dimension = 7;
        let mut key = field(DataType::Int64);
        key.primary_key = true;
        let mut numbers = field(DataType::Array);
        numbers.element_type = Some(DataType::Double);
        let cases = [
            (
                &vector,
                IndexType::Hnsw,
                Some(MetricType::Hamming),
                IndexViolation::Metric,
            ),
            (
                &key,
                IndexType::StlSort,
                Some(MetricType::L2),
                IndexViolation::Metric,
            ),
            (&odd, IndexType::Scann, None, IndexViolation::OddDimension),
            (&key, IndexType::Bitmap, None, IndexViolation::FieldType),
            (&numbers, IndexType::Bitmap, None, IndexViolation::FieldType),
        ];
        for (field, index_type, metric, rule) in cases {
            let want = Err(invalid("f", rule));
            assert_eq!(check(field, index_type, metric), want, "{index_type}");
        }
    }

    #[test]
    fn long_parameter_values_are_rejected() {
        let zeros = "0".repeat(PROPERTY_VALUE_BYTES_MAX) + "1";
        let rejection = check_value("params.nlist", &zeros, NLIST.1).expect_err("too long");
        assert_eq!(
            rejection.to_string(),
            "the parameter params.nlist is longer than 4096 bytes"
        );
    }
}
