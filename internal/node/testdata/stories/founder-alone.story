# The founder restarts without a quorum, because the other voter left by force.
seed 1
machines 2
span 3m
0s boot m00
2s boot m01
10s seat m00 m01
1m crash m00
1m20s leave-alone m01
1m30s boot m00
2m30s recover m00
