//! What each ADBC driver can do. `docs/reference/databases.md` shows this table.

use super::{DatabaseName, Dialect};

/// The abilities of a driver.
#[derive(Debug, PartialEq, Eq)]
pub struct Driver {
    /// Its name in addresses.
    pub name: &'static str,
    /// Its syntax.
    pub dialect: Dialect,
    /// The symbol that loads it, if that does not follow from the name of its file.
    pub entry_point: Option<&'static str>,
    /// How it takes a cursor value.
    pub parameters: Parameters,
    /// How its database stores the names that were created without quotes.
    pub names: Names,
    /// How rows reach a table.
    pub ingestion: Ingestion,
    /// Whether a transaction can create a table.
    pub creates_in_transactions: bool,
    /// Whether it finds and creates tables in the schema that it is given.
    pub honors_schemas: bool,
    /// A query that returns a row if a table exists, for a driver that fails on a missing one. Its parameters are the schema, which may be
    /// empty, and the table.
    pub table_lookup: Option<&'static str>,
    /// The columns of the table that lists exported runs.
    pub ledger_columns: &'static str,
}

/// How a value gets into a statement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Parameters {
    /// It is bound.
    Bound,
    /// It is bound after the statement is prepared.
    Prepared,
    /// A cursor value is a literal. These are the database's timestamp types.
    Literals {
        /// The type with a zone.
        instant: &'static str,
        /// The type without one.
        local: &'static str,
    },
}

/// The case of names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Names {
    /// They are compared as they are stored.
    Exact,
    /// Likewise, and most are stored in upper case.
    Upper,
    /// They match in any case.
    Caseless,
}

/// What bulk ingestion guarantees.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ingestion {
    /// It is a part of the transaction, and matches columns by name.
    Atomic,
    /// It matches columns by position, or commits. Rows therefore go to a temporary table, and from there by `INSERT`.
    Staged,
    /// Its rows may be visible before the commit.
    Unknown,
    /// The driver has no transactions.
    Unsupported,
}

const OTHER: Driver = Driver {
    name: "",
    dialect: Dialect::Standard,
    entry_point: None,
    parameters: Parameters::Bound,
    names: Names::Exact,
    ingestion: Ingestion::Unknown,
    creates_in_transactions: true,
    honors_schemas: true,
    table_lookup: None,
    ledger_columns: "table_name VARCHAR(63) NOT NULL, run VARCHAR(512) NOT NULL, row_count BIGINT NOT NULL, PRIMARY KEY (table_name, run)",
};

static DRIVERS: [Driver; 8] = [
    Driver {
        name: "postgresql",
        dialect: Dialect::Postgres,
        ingestion: Ingestion::Atomic,
        ..OTHER
    },
    Driver {
        name: "sqlite",
        dialect: Dialect::Sqlite,
        names: Names::Caseless,
        ingestion: Ingestion::Atomic,
        ..OTHER
    },
    Driver {
        name: "duckdb",
        entry_point: Some("duckdb_adbc_init"),
        names: Names::Caseless,
        ingestion: Ingestion::Staged,
        table_lookup: Some(
            "SELECT 1 FROM information_schema.tables, (SELECT lower(?) AS s, lower(?) AS t) \
             WHERE table_catalog = current_database() AND lower(table_name) = t \
             AND (lower(table_schema) = s OR s IN ('', lower(table_catalog)) AND table_schema = current_schema())",
        ),
        ..OTHER
    },
    Driver {
        name: "snowflake",
        // It binds a time without its zone, which the server then reads in that of the session.
        parameters: Parameters::Literals {
            instant: "TIMESTAMP_TZ",
            local: "TIMESTAMP_NTZ",
        },
        names: Names::Upper,
        ingestion: Ingestion::Staged,
        creates_in_transactions: false,
        ..OTHER
    },
    Driver {
        name: "bigquery",
        dialect: Dialect::Backticks,
        creates_in_transactions: false,
        ledger_columns: "table_name STRING NOT NULL, run STRING NOT NULL, row_count INT64 NOT NULL",
        ..OTHER
    },
    Driver {
        name: "databricks",
        dialect: Dialect::Backticks,
        parameters: Parameters::Literals {
            instant: "TIMESTAMP",
            local: "TIMESTAMP_NTZ",
        },
        names: Names::Caseless,
        ingestion: Ingestion::Unsupported,
        ..OTHER
    },
    Driver {
        name: "mysql",
        dialect: Dialect::Backticks,
        creates_in_transactions: false,
        honors_schemas: false,
        ..OTHER
    },
    Driver {
        name: "flightsql",
        parameters: Parameters::Prepared,
        ..OTHER
    },
];

impl Driver {
    /// The driver of a database.
    pub fn of(database: &DatabaseName) -> &'static Self {
        let known = DRIVERS.iter().find(|it| it.name == database.driver());
        known.unwrap_or(&OTHER)
    }
}

/// The position of the name that equals `wanted`, or else of the only one that does so in another case.
pub fn find_name<'a>(names: impl Iterator<Item = &'a str> + Clone, wanted: &str) -> Option<usize> {
    if let Some(exact) = names.clone().position(|it| it == wanted) {
        return Some(exact);
    }
    let mut similar = names
        .enumerate()
        .filter(|(_, it)| it.eq_ignore_ascii_case(wanted));
    let (position, _) = similar.next()?;
    similar.next().is_none().then_some(position)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reference_lists_the_abilities_of_each_driver() {
        let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/databases.md");
        let page = std::fs::read_to_string(page).unwrap();
        for driver in DRIVERS.iter().chain([&OTHER]) {
            let name = match driver.name {
                "" => "Any other".to_owned(),
                name => format!("`{name}`"),
            };
            let parameters = match driver.parameters {
                Parameters::Bound => "Bound",
                Parameters::Prepared => "Prepared",
                Parameters::Literals { .. } => "Literals",
            };
            let names = match driver.names {
                Names::Exact => "As stored",
                Names::Upper => "As stored, or upper case",
                Names::Caseless => "Any case",
            };
            let exports = match driver.ingestion {
                Ingestion::Atomic => "Atomic",
                Ingestion::Staged => "Atomic, staged",
                Ingestion::Unknown => "Possibly visible early",
                Ingestion::Unsupported => "Rejected",
            };
            let schemas = if driver.honors_schemas { "" } else { ", without a schema" };
            let row = format!("| {name} | {parameters} | {names} | {exports}{schemas} |");
            assert!(page.contains(&row), "{row}");
        }
    }

    #[test]
    fn name_matches_in_another_case_only_if_that_is_unambiguous() {
        let names = ["ID", "Total", "total"];
        let found = ["id", "total", "TOTAL", "other"].map(|it| find_name(names.into_iter(), it));
        assert_eq!(found, [Some(0), Some(2), None, None]);
    }
}
