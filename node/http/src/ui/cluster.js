// Cluster topology: regions, zones, nodes and replicas.

import { call, list, tryCall } from './api.js';
import { h } from './dom.js';
import { badge, card, facts, head, link, table } from './parts.js';
import { at } from './route.js';
import { bytes, count, number, plural, word } from './words.js';

/** The maximum number of listed groups. */
const LISTED = 200;

/** @type {import('./parts.js').Section} */
export const cluster = {
  name: 'Cluster',
  key: '2',
  every: 3,
  skipsNames: true,
  async show([group]) {
    if (group) return one(group.replace(/^g/, ''));
    const [status, groups, spaces] = await Promise.all([
      call('Cluster/GetStatus'),
      call('Cluster/ListGroups', { allNodes: true }),
      tryCall('Cluster/ListNamespaces'),
    ]);
    const nodes = list(status.nodes).filter(({ state }) => state !== 'NODE_STATE_REMOVED');
    const replicas = list(groups.replicas).sort((one, other) => number(one.group) - number(other.group));
    const leaders = replicas.filter(({ role }) => role === 'leader');
    const moving = new Set(leaders.filter(isMoving).map(name));
    const placement = `${count(status.membersInPlace)} of ${count(status.membersWanted)} replicas are placed`;
    return [
      head('Cluster', moving.size ? `${plural(moving.size, 'group')} rebalancing, ${placement}.` : `${placement}.`),
      h(
        'div.regions',
        by(nodes, 'region').map(([region, there]) =>
          h(
            'section.region',
            h('h2', region),
            by(there, 'zone').map(([zone, nodes]) =>
              h(
                'div.zone',
                h('h3', `zone ${zone}`),
                nodes.map((node) => cardOf(node, replicas, moving)),
              ),
            ),
          ),
        ),
      ),
      h('ul.key', h('li.leader', 'leader'), h('li', 'follower'), h('li.learner', 'learner'), h('li.moving', 'rebalancing')),
      card(
        'Groups',
        leaders.length > LISTED ? `the first ${LISTED} of ${count(leaders.length)}` : null,
        table(leaders.slice(0, LISTED), {
          group: (leader) => link('cluster', name(leader)),
          leader: ({ node }) => node,
          voters: ({ voters }) => list(voters).join(', '),
          '#log entries': ({ lastLogIndex }) => count(lastLogIndex),
          '#size': (leader) => bytes(leader.bytes),
          '#reads': ({ reads }) => count(reads),
          '': (leader) => isMoving(leader) && badge('rebalancing', 'warn'),
        }),
      ),
      spaces &&
        card(
          'Namespaces',
          table(list(spaces.namespaces), {
            namespace: (space) => space.name,
            '#groups': ({ groups }) => count(groups),
            'primary region': ({ home }) => home || '–',
            'fault tolerance': ({ survive }) => `${survive ? word(survive, 'SURVIVAL_') : 'node'} failure`,
            '': ({ broken, made }) =>
              broken ? badge(broken, 'bad') : badge(made ? 'ready' : 'creating', made ? 'good' : 'warn'),
          }),
        ),
    ];
  },
};

/** @param {any} replica The control group is number 0, which the API omits. */
const name = ({ group }) => `g${group ?? 0}`;

/** Whether members are being changed, or have not caught up yet. @param {any} leader */
const isMoving = ({ joint, voters, learners, caughtUp }) =>
  joint || [...list(voters), ...list(learners)].some((node) => !list(caughtUp).includes(node));

/**
 * The nodes by one of their labels.
 * @param {any[]} nodes
 * @param {string} label
 * @returns {[string, any[]][]}
 */
function by(nodes, label) {
  const found = new Map();
  for (const node of nodes) found.set(node[label], [...(found.get(node[label]) ?? []), node]);
  return [...found].sort(([one], [other]) => one.localeCompare(other));
}

/**
 * A node with a square for each of its replicas.
 * @param {any} node
 * @param {any[]} replicas
 * @param {Set<string>} moving
 */
function cardOf(node, replicas, moving) {
  const state = word(node.state, 'NODE_STATE_');
  const square = (/** @type {any} */ replica) =>
    h('a', {
      class: moving.has(name(replica)) ? `${replica.role} moving` : replica.role,
      href: at('cluster', name(replica)),
      title: `${name(replica)}: ${replica.role}`,
      tabindex: -1,
    });
  return h(
    'article.node',
    h(
      'header',
      h('h4', node.id),
      node.reachable ? badge(state, state === 'active' ? 'good' : 'warn') : badge(node.dead ? 'dead' : 'unreachable', 'bad'),
    ),
    h('p', node.apiAddr),
    // The table below provides the same data to keyboard and screen reader users.
    h('div.groups', { 'aria-hidden': 'true' }, replicas.filter((replica) => replica.node === node.id).map(square)),
    h(
      'p',
      `leads ${count(node.leaders)} of ${plural(number(node.replicas), 'group')}`,
      node.clockDoubted && badge('clock skew', 'bad'),
    ),
    number(node.diskBytes) > 0 && h('p', `${bytes(node.diskFreeBytes)} free on disk`, node.diskFull && badge('full', 'bad')),
  );
}

/** @param {string} group */
async function one(group) {
  const { namespace, policy, placement, settled, replicas } = await call('Cluster/GetGroup', { group });
  const last = Math.max(...list(replicas).map(({ lastLogIndex }) => number(lastLogIndex)));
  const about = group === '0' ? 'The control group stores cluster metadata.' : `Stores a shard of namespace ${namespace}.`;
  return [
    head(`g${group}`, about, [['#/cluster', 'Cluster']]),
    card(
      'Placement',
      facts({
        voters: list(placement?.voters).join(', '),
        learners: list(placement?.learners).join(', '),
        'preferred leader': placement?.preferredLeader ?? '',
        policy: policy ?? '',
        state: settled ? badge('stable', 'good') : badge('rebalancing', 'warn'),
      }),
    ),
    card(
      'Replicas',
      table(list(replicas), {
        node: ({ node }) => node,
        role: ({ role }) => role,
        '#lag': ({ appliedIndex }) => plural(last - number(appliedIndex), 'entry', 'entries'),
        '#size': (replica) => bytes(replica.bytes),
        '#reads': ({ reads }) => count(reads),
        '': ({ fault, damaged }) => (fault || damaged) && badge(fault || damaged, 'bad'),
      }),
    ),
  ];
}
