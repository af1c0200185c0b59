//! The routes of Feast's feature server.

use covey_state::access::Action::{Read, Write};
use covey_state::access::ObjectKind::{Service, View};

use super::{Row, authenticated, everywhere, public, row};

/// Object names are in the request body, so these require permission on all objects of a kind. Formatted manually.
#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    row("get-online-features", &[everywhere(Read, Service), everywhere(Read, View)]),
    row("push", &[everywhere(Write, View)]),
    row("write-to-online-store", &[everywhere(Write, View)]),
    authenticated("materialize"),
    authenticated("materialize-incremental"),
    authenticated("search"),
    authenticated("retrieve-online-documents"),
    public("health"),
];
