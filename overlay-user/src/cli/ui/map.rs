//! Draws the map as SVG. Each box, edge and arrow is a link that selects it.

use maud::{Html, html};

use super::{
    graph::{self, Edge, Edges},
    layout::{Arrow, LABEL_OFFSET, Layout, Link, Rect, Service, WIDTH},
    routes::{Point, Shape},
    selection::Selection,
    text::{self, LINE_HEIGHT},
};

/// More boxes than this are not legible.
const MAX_VERTICES: usize = 120;
/// A wider map scrolls, because its text would shrink too much.
const MAX_SCALED_WIDTH: i32 = WIDTH * 5 / 4;
/// The ports in the tooltip of an edge.
const MAX_TITLE_PORTS: usize = 16;
const CORNER_RADIUS: i32 = 7;
/// An edge ends within its arrowhead, whose tip it would blunt.
const TIP: i32 = 5;

pub(super) fn render(edges: &Edges, selection: &Selection) -> Html {
    let count = graph::vertices(edges).len();
    if count == 0 {
        return html! { p.empty { "No flows." } };
    }
    if count > MAX_VERTICES {
        return html! { p.empty { (count) " services are too many to draw. Filter by a stack or namespace." } };
    }
    let (layout, routes) = Layout::of(edges);
    let is_selected = |link: &Link<'_>| selection.contains([&link.edge.client, &link.edge.server]);
    let selected: Vec<bool> = layout.links.iter().map(is_selected).collect();
    let emphasis = Emphasis { is_active: selected.contains(&true) };
    let mut is_involved = vec![false; layout.services.len()];
    for (link, _) in layout.links.iter().zip(&selected).filter(|(_, selected)| **selected) {
        is_involved[link.client] = true;
        is_involved[layout.arrows[link.arrow].server] = true;
    }
    // Edges share segments, so the selected ones are drawn last.
    let mut links: Vec<usize> = (0..layout.links.len()).collect();
    links.sort_by_key(|link| selected[*link]);
    let (width, height) = (layout.width + 2, layout.height + 2);
    html! {
        svg.wide[width > MAX_SCALED_WIDTH] role="group" aria-label="Services and their connections" width=(width)
            viewBox={ "-1 -1 " (width) " " (height) } {
            @for group in &layout.groups {
                g.group {
                    (rect(group.frame, 8))
                    (lines(&group.title, layout.boxes(group.columns.start)[0].rect.x, group.frame.y + 19))
                }
            }
            @for link in links {
                (edge(&layout.links[link], &routes.shape(&layout, link), emphasis.class(selected[link])))
            }
            @for end in &layout.arrows {
                (arrow(&layout, end, emphasis.class(end.links.iter().any(|link| selected[*link]))))
            }
            @for (it, is_involved) in layout.services.iter().zip(is_involved) {
                (service(it, selection, emphasis.is_active && !is_involved))
            }
        }
    }
}

/// Nothing is dimmed unless the selection is on the map.
struct Emphasis {
    is_active: bool,
}

impl Emphasis {
    const fn class(&self, is_selected: bool) -> &'static str {
        match (self.is_active, is_selected) {
            (false, _) => "",
            (true, true) => "selected",
            (true, false) => "dimmed",
        }
    }
}

fn service(service: &Service<'_>, selection: &Selection, is_dimmed: bool) -> Html {
    let Service { vertex, rect: at, .. } = service;
    let baseline = at.middle() + 4 - (service.lines.len() as i32 - 1) * LINE_HEIGHT / 2;
    html! {
        a.service.selected[selection.service == vertex.id()].dimmed[is_dimmed] href=(Selection::of_service(vertex).href()) {
            title { (vertex.id()) }
            (rect(*at, 5))
            (lines(&service.lines, at.x + at.width / 2, baseline))
        }
    }
}

fn edge(link: &Link<'_>, shape: &Shape, emphasis: &str) -> Html {
    let Edge { outcome, client, server } = link.edge;
    let path = match shape {
        Shape::Curve([(x0, y0), (x1, _), (x2, _), (x3, y3)]) => {
            let middle = x1.midpoint(*x2);
            format!("M{x0} {y0}L{x1} {y0}C{middle} {y0} {middle} {y3} {x2} {y3}L{} {y3}", x3 - TIP)
        }
        Shape::Orthogonal(points) => rounded(points),
    };
    html! {
        a.edge.(outcome.name()).(emphasis) href=(Selection::of_edge(link.edge).href()) {
            title {
                (client.name) " to " (server.name) ": " (outcome.word())
                @for port in link.ports.iter().take(MAX_TITLE_PORTS) { ", " (text::port_name(port)) }
                @if link.ports.len() > MAX_TITLE_PORTS { " and " (link.ports.len() - MAX_TITLE_PORTS) " more" }
            }
            path.target d=(path) {}
            path.line d=(path) {}
        }
    }
}

/// An arrow that several edges share selects their server.
fn arrow(layout: &Layout<'_>, arrow: &Arrow, emphasis: &str) -> Html {
    let server = &layout.services[arrow.server];
    let selection = match arrow.links[..] {
        [only] => Selection::of_edge(layout.links[only].edge),
        _ => Selection::of_service(server.vertex),
    };
    html! {
        a.arrow.(arrow.outcome.name()).(emphasis) href=(selection.href()) tabindex="-1" {
            path d={ "M" (server.rect.x) " " (arrow.y) "l-8 -4v8z" } {}
            text x=(server.rect.x - LABEL_OFFSET) y=(arrow.y - 4) { (arrow.label) }
        }
    }
}

fn rect(at: Rect, radius: i32) -> Html {
    html! { rect x=(at.x) y=(at.y) width=(at.width) height=(at.height) rx=(radius) {} }
}

fn lines(lines: &[String], x: i32, baseline: i32) -> Html {
    html! { text { @for (index, line) in (0..).zip(lines) { tspan x=(x) y=(baseline + index * LINE_HEIGHT) { (line) } } } }
}

/// A path along horizontal and vertical segments. Its round corners tell a junction from a crossing.
fn rounded(points: &[Point]) -> String {
    let corners = points.windows(3).map(|window| {
        let (x, y) = window[1];
        let length = |(to_x, to_y): Point| (to_x - x).abs() + (to_y - y).abs();
        let radius = CORNER_RADIUS.min(length(window[0]) / 2).min(length(window[2]) / 2);
        let [(x1, y1), (x2, y2)] = [window[0], window[2]]
            .map(|(to_x, to_y)| (x + (to_x - x).signum() * radius, y + (to_y - y).signum() * radius));
        format!("L{x1} {y1}Q{x} {y} {x2} {y2}")
    });
    let ((x0, y0), (x1, y1)) = (points[0], points[points.len() - 1]);
    format!("M{x0} {y0}{}L{} {y1}", corners.collect::<String>(), x1 - TIP)
}
