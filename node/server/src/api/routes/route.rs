//! A row of the route table, and the construction of a router from rows.

use axum::Router;
use axum::http::Method;
use axum::routing::{MethodFilter, MethodRouter};

use super::class::Class;
use crate::api::state::ApiState;

/// The routes under one heading of the API reference.
#[cfg_attr(not(test), allow(dead_code, reason = "a test generates the reference from the texts"))]
pub(crate) struct Section {
    pub(crate) title: &'static str,
    pub(crate) introduction: &'static str,
    pub(crate) routes: &'static [Route],
}

/// One handler, and the requests that it serves.
pub(crate) struct Route {
    /// The methods, separated by spaces.
    pub(crate) methods: &'static str,
    /// The paths, separated by spaces. `{name}` matches one segment, and `{*name}` all remaining ones.
    pub(crate) paths: &'static str,
    pub(crate) handler: fn(MethodFilter) -> MethodRouter<ApiState>,
    pub(crate) class: Class,
    #[cfg_attr(not(test), allow(dead_code, reason = "a test generates the reference from it"))]
    pub(crate) description: &'static str,
}

impl Route {
    /// Whether the route has a method. HEAD counts as GET.
    pub(super) fn serves(&self, method: &Method) -> bool {
        let name = if method == Method::HEAD { "GET" } else { method.as_str() };
        self.methods.split(' ').any(|own| own == name)
    }

    fn method_filter(&self) -> MethodFilter {
        let filter = |name: &str| MethodFilter::try_from(name.parse::<Method>().ok()?).ok();
        let filters = self.methods.split(' ').map(|name| filter(name).expect("the table has valid methods"));
        filters.reduce(MethodFilter::or).expect("a split has at least one part")
    }
}

/// A router with these routes and no middleware.
pub(crate) fn mount(routes: impl Iterator<Item = &'static Route>) -> Router<ApiState> {
    let mut router = Router::new();
    for route in routes {
        let handler = (route.handler)(route.method_filter());
        for path in route.paths.split(' ') {
            router = router.route(path, handler.clone());
        }
    }
    router
}
