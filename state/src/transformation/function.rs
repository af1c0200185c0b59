//! Expression operators and functions, with their stored ids and SQL names.

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

macro_rules! functions {
    ($($number:literal $name:ident $word:literal,)* ; $($called_number:literal $called:ident $called_word:literal,)*) => {
        /// An operator or a function. Ids never change meaning.
        ///
        /// The arguments of [`Function::Case`] are condition-result pairs, then a default result. Those of [`Function::Switch`]
        /// start with a value, which the first item of each pair is compared with.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
        #[cbor(index_only)]
        pub enum Function {
            $(#[doc = concat!("`", $word, "`")] #[n($number)] $name,)*
            $(#[doc = concat!("`", $called_word, "(…)`")] #[n($called_number)] $called,)*
        }

        impl Function {
            /// The functions that are called by name.
            pub const CALLED: &[Self] = &[$(Self::$called),*];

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
}
