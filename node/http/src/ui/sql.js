// Finds the names in SQL expressions.

/**
 * Splits SQL into parts, each with the name that it refers to, if any. Strings and functions have none.
 * @param {string} sql
 * @returns {[string, string?][]}
 */
export const tokens = (sql) =>
  [...sql.matchAll(/'(?:[^']|'')*'|"((?:[^"]|"")*)"|\w+\s*\(|([\p{L}\p{N}_]+)|./gsu)].map(([text, quoted, plain]) => [
    text,
    quoted?.replaceAll('""', '"') ?? plain,
  ]);

/** The names that SQL refers to. */
export const identifiers = (sql = '') => tokens(sql).flatMap(([, name]) => name ?? []);
