// The lineage graph, drawn in the direction in which data flows.

import { call, list, tryCall } from './api.js';
import { choice } from './controls.js';
import { h, s } from './dom.js';
import { components, layout, reach, reduced, reversed } from './layout.js';
import { nameOf, names, viewName } from './names.js';
import { card, empty, head } from './parts.js';
import { at, pageOf, update, withQuery } from './route.js';
import { count, plural, shortened } from './words.js';

/** The kinds of objects by rank. Every edge points to a later rank. */
const RANKS = [
  ['source', 'entity'],
  ['view'],
  ['column'],
  ['service'],
  ['dataset'],
  ['model'],
  ['alias', 'job'],
  ['pipeline', 'deployment'],
  ['monitor'],
];
/** The maximum number of objects drawn, and of letters in a name. */
const [OBJECTS_MAX, LETTERS_MAX] = [300, 30];
/** The height of a box, the distance between layers, the margin and the width of a letter. */
const [BOX, LAYER, MARGIN, LETTER] = [44, 80, 4, 8.4];
/** A graph up to this width shrinks to fit. A wider one would be unreadable, so it scrolls. */
const FITTED_WIDTH_MAX = 1400;

/** @type {[string, string][]} */
const DETAILS = [
  ['', 'objects'],
  ['versions', 'versions'],
  ['columns', 'versions and columns'],
];

/** @type {import('./parts.js').Section} */
export const lineage = {
  name: 'Lineage',
  key: 'l',
  every: 15,
  async show([kind, name], query) {
    const [reply, monitored] = await Promise.all([call('Definitions/GetLineage'), tryCall('Monitoring/ListMonitors')]);
    const [focus, detail] = [name ? `${kind}/${name}` : '', query.get('detail') ?? ''];
    const all = flow(list(reply.edges));
    const about = focus
      ? 'Everything upstream and downstream of this object.'
      : 'How data flows from sources to deployed models.';
    const title = head(focus ? labelOf(focus) : 'Lineage', about, focus ? [['#/lineage', 'Lineage']] : []);
    if (!all.length) return [title, empty('Nothing is defined yet.', 'covey apply -f examples/quickstart')];
    const isFocus = (/** @type {string} */ id) => id === focus || summarized(id) === focus;
    const present = new Set(all.flat());
    const folded = (/** @type {string} */ id) => {
      const owner = names.owners.get(summarized(id));
      return owner && present.has(owner) && !isFocus(id) ? owner : id;
    };
    const shown = (/** @type {string} */ id) =>
      detail === 'columns' || id === focus ? id : (detail === 'versions' ? withoutColumn : summarized)(folded(id));
    // A stream or endpoint includes the objects that are folded under it.
    const isSelected = (/** @type {string} */ id) => isFocus(id) || names.owners.get(summarized(id)) === focus;
    const edges = merged(focus ? related(all, isSelected) : all, shown);
    const objects = [...new Set(all.flat().map(folded).map(summarized))].sort(
      (one, other) => rank(one) - rank(other) || one.localeCompare(other),
    );
    const open = (/** @type {string} */ id) =>
      void (location.hash = withQuery(at('lineage', ...(id ? split(id) : [])), { detail }));
    /** @type {[string, string][]} */
    const options = objects.map((id) => [id, titleOf(id)]);
    const monitorPage = (/** @type {string} */ id) => {
      const monitor = list(monitored?.monitors).find(({ name }) => id === `monitor/${name}`);
      return monitor ? at('drift', monitor.deployment) : at('drift');
    };
    const size = new Set(edges.flat()).size;
    return [
      title,
      h(
        'div.tools',
        choice('Object', [['', 'all'], ...options], focus, open),
        choice('Detail', DETAILS, detail, (detail) => update({ detail })),
      ),
      !size
        ? empty('This object does not exist, or nothing is connected to it.')
        : size > OBJECTS_MAX
          ? empty(`The graph has ${count(size)} objects, and at most ${OBJECTS_MAX} are drawn. Select an object or less detail.`)
          : card(
              'Graph',
              `${plural(size, 'object')}; links that a longer path implies are omitted`,
              h(
                'div.graphs',
                components(reduced(edges)).map((part) => draw(part, isFocus, (id) => pageOf(id) ?? monitorPage(id))),
              ),
            ),
    ];
  },
};

/** An object's kind and label. @param {string} id */
const split = (id) => id.split(/\/(.*)/, 2);

/** The user's name of an object. @param {string} id */
function labelOf(id) {
  const [kind, name] = split(id);
  const [, view, column] = name.match(/^(.*)\.([^.]*)$/) ?? [];
  if (kind === 'column' && column) return `${viewName(view)}.${nameOf(decodeURIComponent(column))}`;
  return kind === 'view' || kind === 'entity' ? viewName(name) : name;
}

/** @param {string} id */
const titleOf = (id) => `${split(id)[0]} ${labelOf(id)}`;

/** @param {string} id */
const rank = (id) => RANKS.findIndex((kinds) => kinds.includes(split(id)[0]));

/** The view of a column, or else the object itself. @param {string} id */
const withoutColumn = (id) => id.replace(/^column\/(.*)\.[^.]*$/, 'view/$1');

/** The object that a column or version belongs to. @param {string} id */
const summarized = (id) => withoutColumn(id).replace(/^((?:service|dataset|model)\/.*)@\d+$/, '$1');

/**
 * Turns dependencies into edges that follow the data: a source depends on its view, but feeds it. A revision becomes a version
 * of its service, a dataset or model without a version becomes its newest one, and namespaces are omitted.
 * @param {any[]} dependencies
 */
function flow(dependencies) {
  const edges = dependencies.map(({ object, dependsOn }) =>
    [dependsOn, object].map((id) => id.replace(/^revision\//, 'service/')),
  );
  const versions = edges.flat().filter((id) => /^(dataset|model)\/.*@\d+$/.test(id));
  const newest = new Map(versions.sort(new Intl.Collator('en', { numeric: true }).compare).map((id) => [summarized(id), id]));
  return edges
    .filter((edge) => edge.every((id) => rank(id) >= 0))
    .map((edge) => edge.map((id) => newest.get(id) ?? id).sort((one, other) => rank(one) - rank(other)));
}

/**
 * The edges upstream and downstream of the selected objects.
 * @param {string[][]} edges
 * @param {(id: string) => boolean} isSelected
 */
function related(edges, isSelected) {
  const start = edges.flat().filter(isSelected);
  const [upstream, downstream] = [reach(start, reversed(edges)), reach(start, edges)];
  return edges.filter(([from, to]) => upstream.has(to) || downstream.has(from));
}

/**
 * The distinct edges after replacing each object.
 * @param {string[][]} edges
 * @param {(id: string) => string} replace
 */
function merged(edges, replace) {
  const replaced = edges.map((edge) => edge.map(replace)).filter(([from, to]) => rank(from) < rank(to));
  return [...new Map(replaced.map((edge) => [JSON.stringify(edge), edge])).values()];
}

/**
 * Draws one connected graph. Its objects are links, in reading order.
 * @param {string[][]} edges
 * @param {(id: string) => boolean} isFocus
 * @param {(id: string) => string} href
 */
function draw(edges, isFocus, href) {
  const label = (/** @type {string} */ id) => shortened(labelOf(id), LETTERS_MAX);
  const sized = [...new Set(edges.flat())]
    .sort()
    .map((id) => ({ id, rank: rank(id), width: 28 + Math.max(label(id).length, 9) * LETTER }));
  const { vertices, paths, width, layers } = layout(sized, edges);
  const top = (/** @type {{layer: number}} */ { layer }) => layer * LAYER;
  const arrow = (/** @type {import('./layout.js').Placed[]} */ path) => {
    const steps = path.slice(1).map((to, index) => {
      const [from, middle] = [path[index], top(to) - (LAYER - BOX) / 2];
      return `C${from.x},${middle} ${to.x},${middle - 4} ${to.x},${top(to) - 5} ${to.id ? 'l-3.5,-3 m3.5,3 l3.5,-3' : `v${BOX + 5}`}`;
    });
    return s('path.edge', { d: `M${path[0].x},${top(path[0]) + BOX} ${steps.join(' ')}` });
  };
  const box = (/** @type {import('./layout.js').Placed} */ { id = '', x, width, layer }) =>
    s(
      `a.vertex.c${rank(id) % 8}`,
      {
        href: href(id),
        'aria-label': titleOf(id),
        'aria-current': isFocus(id) && 'true',
        transform: `translate(${x - width / 2} ${top({ layer })})`,
      },
      s('title', titleOf(id)),
      s('rect', { width, height: BOX, rx: 9 }),
      s('text.kind', { x: 13, y: 17 }, split(id)[0]),
      s('text.name', { x: 13, y: 34 }, label(id)),
    );
  const size = [width + 2 * MARGIN, (layers - 1) * LAYER + BOX + 2 * MARGIN];
  return h(
    size[0] <= FITTED_WIDTH_MAX ? 'div.graph.fitted' : 'div.graph',
    s(
      'svg',
      { width: size[0], height: size[1], viewBox: `${-MARGIN} ${-MARGIN} ${size.join(' ')}` },
      paths.map(arrow),
      vertices.map(box),
    ),
  );
}
