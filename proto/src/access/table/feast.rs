//! The routes of Feast's feature server.

use covey_state::access::Action::{Read, Write};
use covey_state::access::ObjectKind::{Service, View};

use super::{Row, authenticated, by_service, public, row, some};

/// Object names are in the request body, so the service authorizes them. Formatted manually.
#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    row("get-online-features", &[by_service(Read, Service), by_service(Read, View)]),
    row("push", &[some(Write, View, "")]),
    row("write-to-online-store", &[some(Write, View, "")]),
    authenticated("materialize"),
    authenticated("materialize-incremental"),
    authenticated("search"),
    authenticated("retrieve-online-documents"),
    public("health"),
];
