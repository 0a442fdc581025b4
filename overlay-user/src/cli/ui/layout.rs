//! Places the map: the boxes of a group in columns, and the groups in rows. It leaves room for what `routes` plans.
//!
//! From left to right, a column has the tracks of incoming edges, their ports, its boxes, and the tracks of outgoing
//! edges. Curves connect it to the next column.

use std::{collections::BTreeMap, ops::Range};

use super::{
    graph::{self, Edge, Edges, Outcome, Ports, Vertex},
    layers,
    routes::{Channel, Corridor, PITCH, Routes},
    text::{self, LINE_HEIGHT},
};

/// The width at which a row of groups ends. Lengths are in CSS pixels.
pub(super) const WIDTH: i32 = 1360;
/// The distance from the end of a list of ports to its box.
pub(super) const LABEL_OFFSET: i32 = 10;
const MIN_BOX_WIDTH: i32 = 64;
const BOX_SPACING: i32 = 10;
/// The vertical distance between the arrows of a box.
const ARROW_PITCH: i32 = 16;
const PADDING: i32 = 2 * PITCH;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Rect {
    pub(super) x: i32,
    pub(super) y: i32,
    pub(super) width: i32,
    pub(super) height: i32,
}

impl Rect {
    pub(super) const fn right(self) -> i32 {
        self.x + self.width
    }

    pub(super) const fn middle(self) -> i32 {
        self.y + self.height / 2
    }
}

#[derive(Debug)]
pub(super) struct Group {
    /// It is above the first column, where no edge runs.
    pub(super) title: Vec<String>,
    pub(super) frame: Rect,
    pub(super) row: usize,
    pub(super) columns: Range<usize>,
}

#[derive(Debug, Default)]
pub(super) struct Column {
    pub(super) group: usize,
    pub(super) services: Range<usize>,
    /// Its horizontal extent, with its tracks.
    pub(super) span: Range<i32>,
}

/// A box.
#[derive(Debug)]
pub(super) struct Service<'g> {
    pub(super) vertex: &'g Vertex,
    pub(super) lines: Vec<String>,
    pub(super) rect: Rect,
    pub(super) column: usize,
    arrows: Vec<usize>,
}

/// The common end of the edges to a server that have the same outcome and ports.
#[derive(Debug)]
pub(super) struct Arrow {
    pub(super) server: usize,
    pub(super) outcome: Outcome,
    pub(super) label: String,
    pub(super) links: Vec<usize>,
    pub(super) y: i32,
}

/// An edge, with the indexes of its ends.
#[derive(Debug)]
pub(super) struct Link<'g> {
    pub(super) edge: &'g Edge,
    pub(super) ports: &'g Ports,
    pub(super) client: usize,
    pub(super) arrow: usize,
}

#[derive(Debug, Default)]
pub(super) struct Layout<'g> {
    pub(super) width: i32,
    pub(super) height: i32,
    pub(super) groups: Vec<Group>,
    pub(super) columns: Vec<Column>,
    pub(super) services: Vec<Service<'g>>,
    pub(super) arrows: Vec<Arrow>,
    pub(super) links: Vec<Link<'g>>,
}

impl<'g> Layout<'g> {
    pub(super) fn of(edges: &'g Edges) -> (Self, Routes) {
        let mut layout = Self::default();
        layout.add_services(edges);
        layout.add_links(edges);
        layout.size_boxes();
        // The rows depend on the widths, and those on the routes, so a first plan has all groups in one row.
        let mut routes = Routes::plan(&layout);
        layout.place_horizontally(&mut routes);
        layout.break_rows();
        layout.place_horizontally(&mut routes);
        routes = Routes::plan(&layout);
        layout.place_horizontally(&mut routes);
        routes.assign_lanes(&layout);
        layout.place_vertically(&mut routes);
        layout.place_arrows(&routes);
        (layout, routes)
    }

    /// The boxes of a column.
    pub(super) fn boxes(&self, column: usize) -> &[Service<'g>] {
        &self.services[self.columns[column].services.clone()]
    }

    fn add_services(&mut self, edges: &'g Edges) {
        let vertices: Vec<&Vertex> = graph::vertices(edges).into_iter().collect();
        for members in vertices.chunk_by(|a, b| a.group == b.group) {
            let first = self.columns.len();
            for vertices in layers::columns(members, edges) {
                let (start, column) = (self.services.len(), self.columns.len());
                self.services.extend(vertices.into_iter().map(|vertex| Service {
                    vertex,
                    lines: text::wrap(&vertex.name),
                    rect: Rect::default(),
                    column,
                    arrows: Vec::new(),
                }));
                let services = start..self.services.len();
                self.columns.push(Column { group: self.groups.len(), services, span: 0..0 });
            }
            let (title, columns) = (text::wrap(&members[0].group), first..self.columns.len());
            self.groups.push(Group { title, frame: Rect::default(), row: 0, columns });
        }
    }

    fn add_links(&mut self, edges: &'g Edges) {
        let indexes: BTreeMap<_, _> = self.services.iter().map(|service| service.vertex).zip(0..).collect();
        let mut known = BTreeMap::new();
        for (edge, ports) in edges {
            let (server, outcome, label) = (indexes[&edge.server], edge.outcome, text::ports_label(ports));
            let arrow = *known.entry((server, outcome, label.clone())).or_insert(self.arrows.len());
            if arrow == self.arrows.len() {
                self.arrows.push(Arrow { server, outcome, label, links: Vec::new(), y: 0 });
                self.services[server].arrows.push(arrow);
            }
            self.arrows[arrow].links.push(self.links.len());
            self.links.push(Link { edge, ports, client: indexes[&edge.client], arrow });
        }
    }

    fn size_boxes(&mut self) {
        for (index, column) in self.columns.iter().enumerate() {
            let group = &self.groups[column.group];
            let title = if index == group.columns.start { text::name_width(&group.title) } else { 0 };
            let services = &mut self.services[column.services.clone()];
            let widths = services.iter().map(|service| text::name_width(&service.lines) + 14);
            let width = align(widths.fold(MIN_BOX_WIDTH.max(title), i32::max));
            for Service { rect, lines, arrows, .. } in services {
                let height =
                    (lines.len() as i32 * LINE_HEIGHT + 12).max(arrows.len() as i32 * ARROW_PITCH + 10);
                *rect = Rect { width, height, ..*rect };
            }
        }
    }

    fn break_rows(&mut self) {
        let (mut row, mut x) = (0, 0);
        for group in &mut self.groups {
            if x > 0 && x + group.frame.width > WIDTH {
                (row, x) = (row + 1, 0);
            }
            group.row = row;
            x += group.frame.width + PADDING;
        }
    }

    fn place_horizontally(&mut self, routes: &mut Routes) {
        let rows = 0..=self.groups.last().map_or(0, |group| group.row);
        let margins = rows.map(|row| routes.place_tracks(Corridor::Margin(row), 0, row));
        let margin = margins.max().filter(|width| *width > 0).map_or(0, |width| width + PITCH);
        let mut x = margin;
        self.width = 0;
        for index in 0..self.groups.len() {
            let Group { row, ref columns, .. } = self.groups[index];
            let columns = columns.clone();
            if index > 0 && self.groups[index - 1].row != row {
                x = margin;
            }
            let left = x;
            x += PADDING;
            for column in columns.clone() {
                if column > columns.start {
                    // Taller columns have steeper curves.
                    x += align(20 + 4 * self.boxes(column - 1).len().max(self.boxes(column).len()) as i32);
                }
                x = self.place_column(column, x, row, routes);
            }
            x += PADDING;
            self.groups[index].frame = Rect { x: left, width: x - left, ..Rect::default() };
            let tracks = routes.place_tracks(Corridor::Gap(index), x, row);
            self.width = self.width.max(x + tracks);
            x += PADDING.max(tracks + PITCH);
        }
    }

    /// Returns its right end.
    fn place_column(&mut self, column: usize, left: i32, row: usize, routes: &mut Routes) -> i32 {
        let arrows = self.boxes(column).iter().flat_map(|service| &service.arrows);
        let labels =
            arrows.map(|arrow| align(text::label_width(&self.arrows[*arrow].label) + LABEL_OFFSET + 4));
        let x = left + routes.place_tracks(Corridor::Incoming(column), left, row) + labels.max().unwrap_or(0);
        for service in &mut self.services[self.columns[column].services.clone()] {
            service.rect.x = x;
        }
        let mut right = self.boxes(column)[0].rect.right();
        right += routes.place_tracks(Corridor::Outgoing(column), right, row);
        self.columns[column].span = left..right;
        right
    }

    fn place_vertically(&mut self, routes: &mut Routes) {
        let (mut top, mut first) = (0, 0);
        while let Some(&Group { row, .. }) = self.groups.get(first) {
            let groups = first..self.groups.partition_point(|group| group.row <= row);
            let bottom = groups.clone().map(|group| self.place_group(group, top, routes)).fold(top, i32::max);
            first = groups.end;
            for Group { frame, .. } in &mut self.groups[groups] {
                *frame = Rect { y: top, height: bottom - top, ..*frame };
            }
            let lanes = routes.place_lanes(Channel::BelowRow(row), bottom + 12);
            self.height = bottom + if lanes > 0 { lanes + PITCH } else { 0 };
            top = bottom + PADDING + lanes;
        }
    }

    /// Returns its bottom.
    fn place_group(&mut self, group: usize, top: i32, routes: &mut Routes) -> i32 {
        let Group { title, columns, .. } = &self.groups[group];
        let mut top = top + PADDING + title.len() as i32 * LINE_HEIGHT;
        top += routes.place_lanes(Channel::AboveBoxes(group), top);
        let height =
            |column| self.boxes(column).iter().map(|service| service.rect.height + BOX_SPACING).sum();
        let heights: Vec<i32> = columns.clone().map(height).collect();
        let tallest = heights.iter().copied().max().unwrap_or_default();
        for (column, height) in self.columns[columns.clone()].iter().zip(heights) {
            let mut y = top + (tallest - height) / 2;
            for service in &mut self.services[column.services.clone()] {
                service.rect.y = y;
                y += service.rect.height + BOX_SPACING;
            }
        }
        top + tallest + routes.place_lanes(Channel::BelowBoxes(group), top + tallest) + 4
    }

    /// Orders the arrows of each box by the height that their edges come from, which avoids crossings.
    fn place_arrows(&mut self, routes: &Routes) {
        for service in &self.services {
            let mut arrows = service.arrows.clone();
            arrows.sort_by_cached_key(|arrow| {
                let links = &self.arrows[*arrow].links;
                links.iter().map(|link| routes.approach(self, *link)).sum::<i32>() / links.len() as i32
            });
            let top = service.rect.middle() - (arrows.len() as i32 - 1) * ARROW_PITCH / 2;
            for (index, arrow) in (0..).zip(arrows) {
                self.arrows[arrow].y = top + index * ARROW_PITCH;
            }
        }
    }
}

/// Rounds a width up, so that the tracks of all rows are on one grid.
const fn align(width: i32) -> i32 {
    (width + PITCH - 1) / PITCH * PITCH
}
