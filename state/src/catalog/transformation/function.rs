//! Expression operators and functions, with their stored ids and SQL names.

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

macro_rules! functions {
    ($($number:literal $name:ident $word:literal,)* ; $($called_number:literal $called:ident $called_word:literal,)*) => {
        /// An operator or a function. Ids never change meaning.
        ///
        /// The arguments of [`Function::Case`] are condition-result pairs, then a default result. Those of [`Function::Switch`]
        /// start with a value, which the first item of each pair is compared with. [`Function::AddInterval`] takes a timestamp,
        /// months and microseconds.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
        #[cbor(index_only)]
        pub enum Function {
            $(#[doc = concat!("`", $word, "`")] #[n($number)] $name,)*
            $(#[doc = concat!("`", $called_word, "(…)`")] #[n($called_number)] $called,)*
        }

        impl Function {
            /// The functions that are called by name.
            pub const CALLED: &[Self] = &[$(Self::$called),*];

            const fn id(self) -> u32 {
                match self {
                    $(Self::$name => $number,)*
                    $(Self::$called => $called_number,)*
                }
            }

            /// Whether release 0.2 lacks it.
            pub(super) const fn needs_v3(self) -> bool {
                matches!(self.id(), 22..100 | 138..)
            }

            /// Whether release 0.4 lacks it.
            pub(super) const fn needs_v5(self) -> bool {
                matches!(self.id(), 24..100 | 162..)
            }

            /// Its SQL name.
            pub const fn word(self) -> &'static str {
                match self {
                    $(Self::$name => $word,)*
                    $(Self::$called => $called_word,)*
                }
            }
        }
    };
}

functions! {
    0 Add "+",
    1 Subtract "-",
    2 Multiply "*",
    3 Divide "/",
    4 Remainder "%",
    5 Negate "-",
    6 Equal "=",
    7 Less "<",
    8 AtMost "<=",
    9 And "and",
    10 Or "or",
    11 Not "not",
    12 IsNull "is null",
    13 IsDistinct "is distinct from",
    14 Between "between",
    15 In "in",
    16 Case "case",
    17 Switch "case",
    18 Join "||",
    19 ToFloat "cast",
    20 ToInteger "cast",
    21 ToText "cast",
    22 Like "like",
    23 AddInterval "interval",
    ;
    100 Coalesce "coalesce",
    101 NullIf "nullif",
    102 Least "least",
    103 Greatest "greatest",
    104 Abs "abs",
    105 Sign "sign",
    106 Round "round",
    107 Floor "floor",
    108 Ceil "ceil",
    109 Sqrt "sqrt",
    110 Exp "exp",
    111 Ln "ln",
    112 Log10 "log10",
    113 Log2 "log2",
    114 Power "power",
    115 Sin "sin",
    116 Cos "cos",
    117 Asin "asin",
    118 Acos "acos",
    119 Atan2 "atan2",
    120 Radians "radians",
    121 Lower "lower",
    122 Upper "upper",
    123 Length "length",
    124 StartsWith "starts_with",
    125 EndsWith "ends_with",
    126 Contains "contains",
    127 Substring "substring",
    128 SplitPart "split_part",
    129 Epoch "epoch",
    130 Year "year",
    131 Month "month",
    132 Day "day",
    133 Hour "hour",
    134 Minute "minute",
    135 DayOfWeek "dayofweek",
    136 DotProduct "dot_product",
    137 CosineSimilarity "cosine_similarity",
    138 Second "second",
    139 Quarter "quarter",
    140 Week "week",
    141 DayOfYear "dayofyear",
    142 IsoDayOfWeek "isodow",
    143 IsoYear "isoyear",
    144 LastDay "last_day",
    145 MakeDate "make_date",
    146 ToTimestamp "to_timestamp",
    147 DateTrunc "date_trunc",
    148 DateDiff "date_diff",
    149 TimeZone "timezone",
    150 Trim "trim",
    151 LeftTrim "ltrim",
    152 RightTrim "rtrim",
    153 Left "left",
    154 Right "right",
    155 LeftPad "lpad",
    156 RightPad "rpad",
    157 Replace "replace",
    158 Reverse "reverse",
    159 Position "strpos",
    160 Concat "concat",
    161 Levenshtein "levenshtein",
    162 ListExtract "list_extract",
    163 ListSum "list_sum",
    164 ListMean "list_avg",
    165 ListMin "list_min",
    166 ListMax "list_max",
    167 JsonExtract "json_extract_string",
    168 ListValue "list_value",
}
