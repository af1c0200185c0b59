//! Classifies a request by its path: the method, its streaming directions, and whether client limits apply.

use std::borrow::Cow;
use std::collections::{BTreeMap, HashMap};
use std::sync::LazyLock;

use axum::extract::{MatchedPath, Request};
use axum::http::Method;
use covey_proto::access::{self, AccessRequirement, Trait};
use covey_proto::online;
use covey_runtime::metrics::PROBES;
use covey_runtime::scheduler::Class;
use covey_runtime::trace::Protocol;
use covey_state::access::Action;
use prost::Message as _;
use prost_types::{FileDescriptorSet, MethodDescriptorProto, ServiceDescriptorProto};

use super::class;
use super::connect::{ConnectFormat, ProtocolError};

/// Services exempt from client limits, because operators must be able to reach an overloaded node.
const OPERATOR_SERVICES: [&str; 3] = [
    covey_proto::v1::cluster_server::SERVICE_NAME,
    covey_proto::v1::admin_server::SERVICE_NAME,
    covey_proto::v1::access_server::SERVICE_NAME,
];

/// The prefix of MLflow routes. Some of them share a path and differ only in the HTTP method.
const MLFLOW_PREFIX: &str = "api/";
/// The same routes are also mounted under this prefix, and count as the same calls.
const IMPORT_PREFIX: &str = "import/";
/// MLflow file routes and their upload methods. Their bodies are streamed, with no size limit.
const FILE_ROUTES: [(&str, Method); 2] = [
    ("api/2.0/mlflow-artifacts/artifacts/{*path}", Method::PUT),
    ("dbfs/{*path}", Method::POST),
];

fn is_mlflow_route(route: &str) -> bool {
    route.starts_with(MLFLOW_PREFIX) || FILE_ROUTES.iter().any(|(files, _)| *files == route)
}

/// Whether a route is plain HTTP. A gRPC path starts with a package-qualified service name, which contains a dot.
fn is_http(route: &str) -> bool {
    let first = route.trim_start_matches('/').split('/').next();
    first.is_some_and(|first| !first.contains('.') && !first.starts_with('{'))
}

/// Which sides of a call are streams.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Streams {
    pub(super) request: bool,
    pub(super) reply: bool,
}

/// All gRPC methods, by request path.
pub(super) static METHODS: LazyLock<BTreeMap<String, Streams>> = LazyLock::new(|| {
    let described = [
        covey_proto::FILE_DESCRIPTOR_SET,
        tonic_health::pb::FILE_DESCRIPTOR_SET,
        tonic_reflection::pb::v1::FILE_DESCRIPTOR_SET,
        tonic_reflection::pb::v1alpha::FILE_DESCRIPTOR_SET,
    ];
    let files = described
        .iter()
        .flat_map(|set| FileDescriptorSet::decode(*set).unwrap_or_default().file);
    let methods = files.flat_map(|file| {
        let package = file.package().to_owned();
        let of_service = move |service: ServiceDescriptorProto| {
            let service_name = format!("{package}.{}", service.name());
            let describe = move |method: MethodDescriptorProto| {
                let streams = Streams {
                    request: method.client_streaming(),
                    reply: method.server_streaming(),
                };
                (format!("{service_name}/{}", method.name()), streams)
            };
            service.method.into_iter().map(describe)
        };
        file.service.into_iter().flat_map(of_service)
    });
    methods.collect()
});

/// The precomputed gRPC calls.
static GRPC_CALLS: LazyLock<HashMap<&'static str, Call>> = LazyLock::new(|| {
    let known = METHODS.iter().enumerate().map(|(place, (method, streams))| {
        let call = Call {
            index: Some(place),
            streams: *streams,
            ..Call::new(method.clone(), true)
        };
        (method.as_str(), call.classified())
    });
    known.collect()
});

/// The classification of a request.
#[derive(Debug, Clone)]
pub(super) struct Call {
    /// The gRPC method or HTTP route template.
    pub(super) method: String,
    /// Whether the method exists. Unknown names are caller-controlled and must not become metric labels.
    pub(super) is_known: bool,
    /// The sides that are streams.
    pub(super) streams: Streams,
    /// Whether errors are returned as JSON instead of gRPC.
    pub(super) is_http: bool,
    /// The message format if a gRPC method is called over the Connect protocol.
    pub(super) connect_format: Option<ConnectFormat>,
    /// Whether the limits for clients apply.
    pub(super) is_limited: bool,
    /// How the scheduler treats it.
    pub(super) class: Class,
    /// Whether it is an online read, unary or streaming.
    pub(super) is_online_read: bool,
    /// The call's access rule. `None` denies all callers.
    pub(super) rule: Option<&'static access::Call>,
    /// Its index in [`METHODS`], if it is one of them.
    pub(super) index: Option<usize>,
}

impl Call {
    /// Classifies a request. Fails if its format is not supported.
    pub(super) fn from_request(request: &Request) -> Result<Cow<'static, Self>, ProtocolError> {
        let route = request.extensions().get::<MatchedPath>();
        let route = route.map(|route| (request.method(), route.as_str()));
        let call = Self::from_path(request.uri().path(), route);
        if call.is_http {
            return Ok(call);
        }
        Ok(
            match ConnectFormat::detect(&call.method, call.is_known, request)? {
                None => call,
                connect_format => Cow::Owned(Self {
                    connect_format,
                    ..call.into_owned()
                }),
            },
        )
    }

    /// Whether it is an RPC with this trait.
    pub(super) fn is(&self, property: Trait) -> bool {
        self.rule.is_some_and(|rule| rule.is(property))
    }

    /// Whether the call may change stored data, according to the permissions that it needs.
    pub(super) fn writes(&self) -> bool {
        let Some(AccessRequirement::Permissions(permissions)) = self.rule.map(|rule| rule.requirement) else {
            return false;
        };
        let reads = |action| matches!(action, Action::Describe | Action::Read | Action::Predict);
        !permissions.iter().all(|permission| reads(permission.action)) && !self.is(Trait::ReadOnly)
    }

    /// Whether the call only displays data, and so may return stale results on request.
    pub(super) fn may_be_stale(&self) -> bool {
        let Some(AccessRequirement::Permissions(permissions)) = self.rule.map(|rule| rule.requirement) else {
            return false;
        };
        permissions.iter().all(|it| it.action == Action::Describe) || self.is(Trait::Display)
    }

    /// Classifies a request by its path, HTTP method and matched route.
    fn from_path(path: &str, route: Option<(&Method, &str)>) -> Cow<'static, Self> {
        if let Some((http_method, route)) = route.filter(|(_, route)| is_http(route)) {
            return Cow::Owned(Self::over_http(http_method, route.trim_start_matches('/')));
        }
        let method = path.trim_start_matches('/');
        match GRPC_CALLS.get(method) {
            Some(known) => Cow::Borrowed(known),
            None => Cow::Owned(Self::new(method.to_owned(), false)),
        }
    }

    /// A plain HTTP call.
    fn over_http(http_method: &Method, route: &str) -> Self {
        let route = route.strip_prefix(IMPORT_PREFIX).unwrap_or(route);
        let call = Self::new(route.to_owned(), true);
        let upload_method = FILE_ROUTES
            .into_iter()
            .find_map(|(files, upload_method)| (files == route).then_some(upload_method));
        // The router serves HEAD with the GET handler.
        let effective_method = if http_method == Method::HEAD { &Method::GET } else { http_method };
        let method_rule =
            is_mlflow_route(route).then(|| access::call(&format!("{effective_method} {route}")));
        let call = Self {
            is_http: true,
            is_limited: !PROBES.contains(&route),
            streams: Streams {
                request: upload_method.as_ref() == Some(http_method),
                reply: upload_method.is_some() && *http_method == Method::GET,
            },
            rule: method_rule.flatten().or(call.rule),
            ..call
        };
        // A GET on the route of a prediction is a readiness probe.
        let is_probe = effective_method == Method::GET && !call.streams.reply;
        if is_probe { call } else { call.classified() }
    }

    fn classified(self) -> Self {
        let class = class::of(&self);
        Self { class, ..self }
    }

    /// Whether the call belongs to the MLflow API, which has its own error format.
    pub(super) fn is_mlflow(&self) -> bool {
        self.is_http && is_mlflow_route(&self.method)
    }

    /// Whether it is a stream of online reads, each of which is admitted separately.
    pub(super) const fn is_read_stream(&self) -> bool {
        self.is_online_read && self.streams.request
    }

    /// Whether it consists of other requests, which are admitted separately.
    pub(super) fn only_carries_requests(&self) -> bool {
        self.is_read_stream() || self.is(Trait::Delegates)
    }

    /// Whether it belongs to one of the services for operators.
    pub(super) fn is_for_operators(&self) -> bool {
        let service = self.method.split('/').next().unwrap_or_default();
        OPERATOR_SERVICES.contains(&service)
    }

    /// Whether the call is allowed without authentication.
    pub(super) fn is_public(&self) -> bool {
        self.rule
            .is_some_and(|rule| rule.requirement == AccessRequirement::Public)
    }

    /// A unary gRPC call.
    fn new(method: String, is_known: bool) -> Self {
        let service = method.split('/').next().unwrap_or_default();
        let is_client_service =
            covey_proto::SERVICES.contains(&service) && !OPERATOR_SERVICES.contains(&service);
        Self {
            is_known,
            streams: Streams::default(),
            is_http: false,
            connect_format: None,
            is_limited: is_client_service && !PROBES.contains(&method.as_str()),
            class: Class::Control,
            is_online_read: online::PATHS
                .iter()
                .any(|path| path.strip_prefix('/') == Some(method.as_str())),
            rule: access::call(&method),
            index: None,
            method,
        }
    }

    /// The protocol of a request for this call.
    pub(super) const fn protocol<'a>(&self, http_method: &'a Method) -> Protocol<'a> {
        match (&self.connect_format, self.is_http) {
            (Some(_), _) => Protocol::Connect(http_method),
            (None, true) => Protocol::Http(http_method),
            (None, false) => Protocol::Grpc,
        }
    }

    /// The method's metric label.
    pub(super) fn label(&self) -> &str {
        if self.is_known { &self.method } else { "unknown" }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_path_never_becomes_a_metric_label() {
        for known in [
            "covey.v1.Features/Push",
            "covey.v1.Cluster/Join",
            "grpc.health.v1.Health/Check",
        ] {
            assert_eq!(Call::from_path(&format!("/{known}"), None).label(), known);
        }
        assert_eq!(
            Call::from_path("/covey.v1.Features/MadeUp", None).label(),
            "unknown"
        );
        let route = "/v2/models/{model}/infer";
        let call = Call::from_path("/v2/models/made-up/infer", Some((&Method::POST, route)));
        assert_eq!((call.label(), call.is_http), ("v2/models/{model}/infer", true));
    }

    #[test]
    fn limits_apply_to_clients_but_not_to_operators_and_probes() {
        let get = Method::GET;
        let is_limited = |path: &str, route: Option<&str>| {
            Call::from_path(path, route.map(|route| (&get, route))).is_limited
        };
        assert!(is_limited("/covey.v1.Serving/Predict", None));
        assert!(is_limited("/inference.GRPCInferenceService/ModelInfer", None));
        assert!(is_limited("/v1/models/a:predict", Some("/v1/models/{call}")));
        for path in [
            "/covey.v1.Cluster/GetStatus",
            "/grpc.health.v1.Health/Check",
            "/covey.node.v1.NodePeer/Predict",
            "/inference.GRPCInferenceService/ServerLive",
        ] {
            assert!(!is_limited(path, None), "{path}");
        }
        assert!(!is_limited("/v2/health/ready", Some("/v2/health/ready")));
    }

    #[test]
    fn file_routes_stream_in_the_transfer_direction() {
        for (route, upload_method) in FILE_ROUTES {
            let streams = |http_method: Method| Call::from_path("", Some((&http_method, route))).streams;
            let [put, get, delete] = [upload_method, Method::GET, Method::DELETE].map(streams);
            assert!(put.request && !put.reply && !get.request && get.reply);
            assert_eq!(delete, Streams::default());
        }
    }

    #[test]
    fn import_routes_require_the_same_permissions() {
        let needs = |http_method: &Method, route: &str| {
            &Call::from_path("", Some((http_method, route)))
                .rule
                .unwrap()
                .requirement
        };
        for route in ["/dbfs/{*path}", "/api/2.0/mlflow/registered-models/alias"] {
            for http_method in [Method::GET, Method::POST] {
                assert_eq!(
                    needs(&http_method, &format!("/import{route}")),
                    needs(&http_method, route)
                );
            }
            assert_ne!(needs(&Method::GET, route), needs(&Method::POST, route));
            assert_eq!(needs(&Method::HEAD, route), needs(&Method::GET, route));
        }
    }
}
