//! Places the map's boxes: each group in layers from client to server, and the groups in rows.

use std::collections::{BTreeMap, BTreeSet};

use rust_sugiyama::{configure::Config, from_vertices_and_edges};

use super::graph::{Edges, Vertex};

/// Lengths are in CSS pixels.
pub(super) const BOX: Size = Size { width: 116, height: 26 };
pub(super) const WIDTH: usize = 1360;
/// The distance from one box to the next.
pub(super) const CELL: Size = Size { width: 160, height: 38 };
const PADDING: usize = 14;
const TITLE_HEIGHT: usize = 20;
/// A longer layer continues in the next column.
const MAX_ROWS: usize = 12;
/// The time of a layout grows quickly with its edges, so it gets only this many per vertex.
const EDGES_PER_VERTEX: usize = 3;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Size {
    pub(super) width: usize,
    pub(super) height: usize,
}

/// A top left corner.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Point {
    pub(super) x: usize,
    pub(super) y: usize,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Layout<'g> {
    pub(super) size: Size,
    pub(super) groups: Vec<(&'g str, Point, Size)>,
    pub(super) boxes: BTreeMap<&'g Vertex, Point>,
}

impl<'g> Layout<'g> {
    pub(super) fn of(vertices: &BTreeSet<&'g Vertex>, edges: &Edges) -> Self {
        let vertices: Vec<&Vertex> = vertices.iter().copied().collect();
        let (mut layout, mut at) = (Self::default(), Point::default());
        for group in vertices.chunk_by(|a, b| a.group == b.group) {
            let columns = columns(group, edges);
            let rows = columns.iter().map(Vec::len).max().unwrap_or(1);
            let size = Size {
                width: (columns.len() - 1) * CELL.width + BOX.width + 2 * PADDING,
                height: (rows - 1) * CELL.height + BOX.height + 2 * PADDING + TITLE_HEIGHT,
            };
            if at.x > 0 && at.x + size.width > WIDTH {
                at = Point { x: 0, y: layout.size.height + PADDING };
            }
            for (index, column) in columns.iter().enumerate() {
                let x = at.x + PADDING + index * CELL.width;
                let top = at.y + TITLE_HEIGHT + PADDING + (rows - column.len()) * CELL.height / 2;
                let points = (0..).map(|row| Point { x, y: top + row * CELL.height });
                layout.boxes.extend(column.iter().copied().zip(points));
            }
            layout.groups.push((&group[0].group, at, size));
            layout.size.width = layout.size.width.max(at.x + size.width);
            layout.size.height = layout.size.height.max(at.y + size.height);
            at.x += size.width + PADDING;
        }
        for row in layout.groups.chunk_by_mut(|(_, a, _), (_, b, _)| a.y == b.y) {
            let height = row.iter().map(|(.., size)| size.height).max().unwrap_or_default();
            for (.., size) in row {
                size.height = height;
            }
        }
        layout
    }

    /// The height of the free lane below a group's boxes.
    pub(super) fn lane(&self, group: &str) -> usize {
        let boxes = self.boxes.iter().filter(|(vertex, _)| vertex.group == group);
        boxes.map(|(_, at)| at.y + BOX.height + PADDING / 2).max().unwrap_or_default()
    }
}

/// The layers of a sorted group, each in the order with the fewest crossings.
fn columns<'g>(group: &[&'g Vertex], edges: &Edges) -> Vec<Vec<&'g Vertex>> {
    let index = |vertex| group.binary_search(&vertex).ok().map(|index| index as u32);
    let mut inner = BTreeSet::new();
    for (from, to) in edges.keys().filter_map(|(from, to)| index(from).zip(index(to))) {
        if from != to && !inner.contains(&(to, from)) && inner.len() < EDGES_PER_VERTEX * group.len() {
            inner.insert((from, to));
        }
    }
    let vertices: Vec<_> = (0..group.len() as u32).map(|index| (index, (1.0, 1.0))).collect();
    let inner: Vec<_> = inner.into_iter().collect();
    let mut layers: Vec<Vec<&Vertex>> = Vec::new();
    for (mut component, ..) in from_vertices_and_edges(&vertices, &inner, &Config::default()) {
        component
            .sort_by(|(a, (ax, ay)), (b, (bx, by))| ay.total_cmp(by).then(ax.total_cmp(bx)).then(a.cmp(b)));
        for (depth, layer) in
            component.chunk_by(|(_, (_, a)), (_, (_, b))| a.total_cmp(b).is_eq()).enumerate()
        {
            layers.resize(layers.len().max(depth + 1), Vec::new());
            layers[depth].extend(layer.iter().map(|(index, _)| group[*index]));
        }
    }
    layers.iter().flat_map(|layer| layer.chunks(MAX_ROWS).map(<[_]>::to_vec)).collect()
}
